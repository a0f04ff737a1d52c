"""The blocking API: signatures only. Each call runs its coroutine from `aio` over a blocking link."""
