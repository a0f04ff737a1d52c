"""The messages of KIP-848 and KIP-932, which kafka-python lacks, in the format of Kafka's definitions."""

from pathlib import Path
from types import new_class
from typing import Any

from kafka.protocol.api_message import ApiMessage

ADDED: dict[str, Any] = {
    it.stem: new_class(it.stem, (ApiMessage,), {"load_json": __name__})
    for it in Path(__file__).parent.glob("*.json")
}
