"""Programs that users have, each with a chat, whole and streamed: `python tests/live_bridge/vllm/chat.py PROGRAM URLS MODEL`.

Runs with any Python that has the program, and with nothing else of this repository.
"""

import asyncio
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

QUESTION = "Tell me about markets."


def openai(url: str, model: str) -> Iterator[str]:
    """Ask by OpenAI's client."""
    from openai import BadRequestError, OpenAI

    with OpenAI(base_url=url, api_key="none", max_retries=0, timeout=60) as client:
        assert client.models.retrieve(model).id == model
        chat = client.chat.completions.with_raw_response
        response = chat.create(
            model=model, messages=[{"role": "user", "content": QUESTION}], max_tokens=8, extra_headers={"x-request-id": "mine"}
        )
        assert response.headers["x-request-id"] == "mine"
        yield response.parse().choices[0].message.content or ""
        stream = client.chat.completions.create(
            model=model, messages=[{"role": "user", "content": QUESTION}], max_tokens=8, stream=True, service_tier="default"
        )
        yield "".join(event.choices[0].delta.content or "" for event in stream if event.choices)
        try:
            chat.create(model=model, messages=[{"role": "user", "content": QUESTION}], max_tokens=-1)
        except BadRequestError as error:
            yield error.message


def langchain_openai(url: str, model: str) -> Iterator[str]:
    """Ask by LangChain."""
    from langchain_openai import ChatOpenAI

    chat = ChatOpenAI(base_url=url, api_key="none", model=model, max_tokens=8, max_retries=0, timeout=60)
    yield str(chat.invoke(QUESTION).content)
    yield "".join(str(part.content) for part in chat.stream(QUESTION))


def llm(url: str, model: str) -> Iterator[str]:
    """Ask by the command `llm`."""
    import llm as _  # noqa: F401 - fails where it is missing

    with tempfile.TemporaryDirectory() as folder:
        entry = f'- model_id: here\n  model_name: "{model}"\n  api_base: "{url}"\n'
        (Path(folder) / "extra-openai-models.yaml").write_text(entry, encoding="utf-8")
        words = [sys.executable, "-m", "llm", "-m", "here", "--key", "none", "-o", "max_tokens", "8", QUESTION]
        for more in (["--no-stream"], []):
            environment = {**os.environ, "LLM_USER_PATH": folder}
            yield subprocess.run([*words, *more], env=environment, check=True, capture_output=True, text=True, timeout=100).stdout


def openai_chat(url: str, model: str) -> Iterator[str]:
    """Ask by OpenAI's client for what an engine has, too."""
    from openai import OpenAI

    asked = {"model": model, "messages": [{"role": "user", "content": QUESTION}], "max_tokens": 4, "temperature": 0}
    with OpenAI(base_url=url, api_key="none", max_retries=0) as client:
        yield client.chat.completions.create(**asked).choices[0].message.content
        yield "".join(event.choices[0].delta.content or "" for event in client.chat.completions.create(**asked, stream=True))


def anthropic(url: str, model: str) -> Iterator[str]:
    """Ask by Anthropic's client."""
    from anthropic import Anthropic

    asked = {"model": model, "messages": [{"role": "user", "content": QUESTION}]}
    with Anthropic(base_url=url.removesuffix("/v1"), api_key="none", max_retries=0) as client:
        yield str(client.messages.count_tokens(**asked).input_tokens)
        asked |= {"max_tokens": 4, "extra_body": {"temperature": 0}}
        yield client.messages.create(**asked).content[0].text
        with client.messages.stream(**asked) as stream:
            yield stream.get_final_text()


def openai_agents(url: str, model: str) -> Iterator[str]:
    """Ask by OpenAI's Agents SDK; the second turn continues the stored first one."""
    from openai import AsyncOpenAI

    from agents import Agent, ModelSettings, OpenAIResponsesModel, Runner, set_tracing_disabled  # noqa: TID251 - the package of openai-agents

    async def turns() -> list[str]:
        async with AsyncOpenAI(base_url=url, api_key="none", max_retries=0) as client:
            settings = ModelSettings(temperature=0, max_tokens=30, extra_body={"stop": [" of", "."]})
            agent = Agent("guide", instructions="Hi", model=OpenAIResponsesModel(model, client), model_settings=settings)
            first = await Runner.run(agent, "What is the capital of France?")
            second = Runner.run_streamed(agent, "And of Italy?", previous_response_id=first.last_response_id)
            async for _ in second.stream_events():
                pass
            return [first.final_output, second.final_output]

    set_tracing_disabled(True)
    yield from asyncio.run(turns())


PROGRAMS = {one.__name__.replace("_", "-"): one for one in (openai, langchain_openai, llm, openai_chat, anthropic, openai_agents)}

if __name__ == "__main__":
    program, addresses, name = sys.argv[1:]
    for address in addresses.split(","):
        for answer in PROGRAMS[program](f"{address}/v1", name):
            assert answer.strip()
            sys.stdout.write(f"{answer!r}\n")
