"""LiteLLM: two gateway processes share the limits of keys, users and teams. No model is called.

If a script fails, LiteLLM logs that and counts per process. Together they then admit too much.
"""

import asyncio
import contextvars
import faulthandler
import multiprocessing
import os
import sys
import uuid

# Otherwise LiteLLM downloads these when it is imported.
for name in (
    "ANTHROPIC_BETA_HEADERS",
    "AUTOROUTER_PRESETS",
    "BLOG_POSTS",
    "MODEL_COST_MAP",
    "POLICY_TEMPLATES",
):
    os.environ[f"LITELLM_LOCAL_{name}"] = "True"

import litellm.proxy.proxy_server  # noqa: E402
from litellm.caching.caching import DualCache, RedisCache  # noqa: E402
from litellm.proxy._types import UserAPIKeyAuth  # noqa: E402
from litellm.proxy.hooks.parallel_request_limiter_v3 import ParallelRequestLimiterHook  # noqa: E402
from litellm.proxy.hooks.parallel_request_limiter_v3_native import (  # noqa: E402
    native_parallel_request_limiter,
)
from litellm.proxy.utils import ProxyLogging  # noqa: E402

HOST, PORT = sys.argv[1].rsplit(":", 1)


def expect(got, wanted):
    assert got == wanted, f"got {got!r}, wanted {wanted!r}"


async def admit(hooks, caller):
    data = {
        "model": "model",
        "messages": [{"role": "user", "content": "hello"}],
        "max_tokens": 100,
        "litellm_call_id": uuid.uuid4().hex,
    }
    try:
        await hooks.pre_call_hook(UserAPIKeyAuth(**caller), data, "acompletion")
    except Exception as error:
        if getattr(error, "status_code", None) != 429:
            raise
        return False
    return True


async def serve(pipe):
    """Runs the hooks of a gateway for each caller from the pipe, and replies with the verdict."""
    litellm.telemetry = False
    hooks = ProxyLogging(DualCache())
    hooks.update_values(redis_cache=RedisCache(host=HOST, port=int(PORT), db=int(sys.argv[2])))
    # The gateway registers its limiter in this way.
    limiter = ParallelRequestLimiterHook(hooks.internal_usage_cache)
    litellm.callbacks += [native_parallel_request_limiter(limiter), limiter]
    while caller := await asyncio.to_thread(pipe.recv):
        pipe.send(await asyncio.create_task(admit(hooks, caller), context=contextvars.Context()))


def start_gateway():
    ours, theirs = multiprocessing.Pipe()
    context = multiprocessing.get_context("fork")
    context.Process(target=lambda: asyncio.run(serve(theirs)), daemon=True).start()
    theirs.close()
    return ours


def admitted(gateways, **limits):
    """Sends a new caller's requests to the gateways in turn, and counts those that may run."""
    ids = {name: str(uuid.uuid4()) for name in ("api_key", "user_id", "team_id")}
    count = 0
    for gateway in gateways * 4:
        gateway.send(ids | limits)
        count += gateway.recv()
    return count


def main():
    gateways = [start_gateway(), start_gateway()]
    faulthandler.dump_traceback_later(200, exit=True)
    for limits in (
        {"rpm_limit": 3},
        {"rpm_limit": 100, "user_rpm_limit": 100, "team_rpm_limit": 3},
        {"tpm_limit": 10_000, "user_tpm_limit": 10_000, "team_tpm_limit": 350},
        {"max_parallel_requests": 3, "team_rpm_limit": 100},
    ):
        expect((limits, [admitted(gateways, **limits) for _ in range(10)]), (limits, [3] * 10))


main()
