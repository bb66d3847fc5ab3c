"""A support agent that streams its answer, calls tools, falls back to a second model and waits for an approval.

python -m fairlane worker refund_agent    # needs openai, pydantic and OPENAI_API_KEY; see docs/agents.md
"""

import json
from datetime import timedelta

import openai
from openai.types.chat import ChatCompletionMessageParam, ParsedChatCompletionMessage, ParsedFunctionToolCall
from pydantic import BaseModel

from fairlane import Discard, RateLimited, Run, task

MODEL, FALLBACK = "gpt-5", "gpt-5-mini"
provider = openai.OpenAI(max_retries=0)


class LookUp(BaseModel):
    """Look up an order."""

    order: str


class Refund(BaseModel):
    """Refund an amount of an order."""

    order: str
    amount: int


TOOLS = [openai.pydantic_function_tool(LookUp, name="look_up"), openai.pydantic_function_tool(Refund, name="refund")]


def look_up(order: str) -> str:
    return f"Order {order} has a sofa for 880 and a lamp for 20."  # stands for your database


def pay(refund: Refund, key: str) -> str:
    print(json.dumps({**refund.model_dump(), "key": key}) + "\n", end="", flush=True)  # stands for your payment API
    return "refunded"


def ask(run: Run, messages: list[ChatCompletionMessageParam]) -> ParsedChatCompletionMessage[None]:
    def stream(model: str) -> ParsedChatCompletionMessage[None]:
        with provider.chat.completions.stream(
            model=model, messages=messages, tools=TOOLS, stream_options={"include_usage": True}
        ) as events:
            for event in events:
                if event.type == "content.delta":
                    run.write(event.delta)
            completion = events.get_final_completion()
        run.add_cost(completion.usage.total_tokens if completion.usage else 0)
        return completion.choices[0].message

    def call(name: str, model: str) -> ParsedChatCompletionMessage[None]:
        try:
            return run.step(f"{name}:{len(messages)}", stream, model)
        except openai.RateLimitError as error:
            raise RateLimited("llm", float(error.response.headers.get("retry-after", 1))) from error

    try:
        return call("model", MODEL)
    except openai.APIStatusError as error:
        if error.status_code < 500:
            raise
        return call("fallback", FALLBACK)


def as_param(message: ParsedChatCompletionMessage[None]) -> ChatCompletionMessageParam:
    return {
        "role": "assistant",
        "content": message.content,
        "tool_calls": [
            {"id": call.id, "type": "function", "function": {"name": call.function.name, "arguments": call.function.arguments}}
            for call in message.tool_calls or []
        ],
    }


def use_tool(run: Run, call: ParsedFunctionToolCall) -> str:
    if call.function.name == "look_up":
        return run.step(call.id, look_up, LookUp.model_validate_json(call.function.arguments).order)
    refund = Refund.model_validate_json(call.function.arguments)
    run.write(f"[Approve a refund of {refund.amount}?] ")
    if not run.wait_for_signal(f"approve:{call.id}", timedelta(days=2), type=bool):
        return "rejected"
    return run.step(call.id, pay, refund, run.step_key(call.id))


@task("support")
def support(request: str, run: Run) -> str:
    messages: list[ChatCompletionMessageParam] = [{"role": "user", "content": request}]
    for _ in range(10):
        message = ask(run, messages)
        if not message.tool_calls:
            return message.content or ""
        messages.append(as_param(message))
        for call in message.tool_calls:
            messages.append({"role": "tool", "tool_call_id": call.id, "content": use_tool(run, call)})
    raise Discard("the model gave no answer in 10 turns")
