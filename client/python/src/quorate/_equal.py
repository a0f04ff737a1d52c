"""Compares a value with what its reader would get."""

import dataclasses
from collections.abc import Callable, Mapping
from datetime import datetime
from decimal import Decimal
from enum import Enum
from typing import Any

SETS = (set, frozenset)
COLLECTIONS = (list, tuple, *SETS)


def is_model(kind: object) -> bool:
    return hasattr(kind, "model_validate_json")


def fields(value: Any) -> dict[str, Any] | None:
    """The data of a model, struct, dataclass or attrs instance."""
    kind = type(value)
    if is_model(kind):
        names = [*kind.model_fields, *(value.model_extra or ())]
        held = dict(iter(value))
        return {name: held.get(name) for name in names}
    if dataclasses.is_dataclass(kind):
        names = [field.name for field in dataclasses.fields(kind)]
    elif hasattr(kind, "__attrs_attrs__"):
        names = [field.name for field in kind.__attrs_attrs__]
    elif hasattr(kind, "__struct_fields__"):
        names = kind.__struct_fields__
    else:
        return None
    return {name: getattr(value, name, None) for name in names}


def require_equal(sent: Any, back: Any, plain: Callable[[Any], Any], path: str = "$") -> None:
    """Raises unless `back` means the same as `sent`. `plain` gives a value's JSON form.

    The error names no values, because they may be secret.
    """
    try:
        if sent == back:
            return
    except ValueError:  # arrays have no truth value
        if hasattr(sent, "tolist") and hasattr(back, "tolist"):
            sent, back = sent.tolist(), back.tolist()
    if not isinstance(sent, Enum) and (parts := _parts(sent, back, plain)) is not None:
        for step, (one, other) in parts.items():
            if other is dataclasses.MISSING:
                raise ValueError(f"`{path}{step}` would be lost")
            require_equal(one, other, plain, path + step)
    elif not _same_scalar(sent, back):
        how = "changed" if type(sent) is type(back) else f"as {type(back).__name__}"
        raise ValueError(f"the {type(sent).__name__} at `{path}` would be read back {how}")


def _parts(sent: Any, back: Any, plain: Callable[[Any], Any]) -> dict[str, tuple[Any, Any]] | None:
    if isinstance(sent, COLLECTIONS) and isinstance(back, COLLECTIONS):
        if len(sent) != len(back):
            return None
        if isinstance(back, SETS):
            sent, back = (sorted(items, key=lambda item: repr(plain(item))) for items in (sent, back))
        return {f"[{index}]": pair for index, pair in enumerate(zip(sent, back, strict=True))}
    ours, theirs = fields(sent), fields(back)
    if ours is not None and theirs is not None:
        if type(sent) is not type(back):
            return None
    elif isinstance(sent, Mapping) and theirs is not None:  # a dict that stands for an object
        ours, theirs = (
            dict(sent),
            {**_object(plain(back)), **theirs, **_renamed(back, theirs, "validation_alias")},
        )
    elif ours is not None and isinstance(back, Mapping):  # an object that is read as a dict
        ours, theirs = _renamed(sent, ours, "serialization_alias"), dict(back)
    elif isinstance(sent, Mapping) and isinstance(back, Mapping):
        ours, theirs = dict(sent), dict(back)
        if all(type(key) is str for key in sent):  # the reader may parse them
            theirs = dict(zip(plain(dict.fromkeys(back)), back.values(), strict=True))
    elif type(sent) is type(back) and _has_no_equality(sent):
        ours, theirs = vars(sent), vars(back)
    else:
        return None
    return {f"[{key!r}]": (item, theirs.get(key, dataclasses.MISSING)) for key, item in ours.items()}


def _renamed(value: Any, held: dict[str, Any], alias: str) -> dict[Any, Any]:
    """The fields by their names in JSON."""
    if names := getattr(value, "__struct_encode_fields__", None):
        return dict(zip(names, held.values(), strict=True))
    declared, renamed = type(value).model_fields if is_model(value) else {}, {}
    for name, item in held.items():
        given = getattr(declared.get(name), alias, None) or name
        renamed.update({one: item for one in getattr(given, "choices", [given]) if isinstance(one, str)})
    return renamed


def _has_no_equality(value: Any) -> bool:
    return hasattr(value, "__dict__") and not any("__eq__" in vars(it) for it in type(value).__mro__[:-1])


def _object(value: Any) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


def _same_scalar(sent: Any, back: Any) -> bool:
    if isinstance(sent, datetime) and isinstance(back, datetime):
        # In an hour that the clocks repeat or skip, `==` is false between zones.
        return sent.utcoffset() == back.utcoffset() and sent.replace(tzinfo=None) == back.replace(tzinfo=None)
    if isinstance(back, Decimal) and isinstance(sent, Decimal | float):
        return str(Decimal(str(sent))) == str(back)  # NaN, or 0.1 for a Decimal field
    if isinstance(back, Enum):
        return bool(back.value == sent)
    # The type asks the reader to parse it, as for a UUID that is given as a string.
    is_parsed = back is not None and not isinstance(back, str | int | float)
    return type(sent) in (str, int, float) and is_parsed
