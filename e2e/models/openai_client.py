"""Make calls with the openai package. client_test.go describes the protocol."""

import json
import sys
from typing import Any

import openai


def emit(**event: object) -> None:
    print(json.dumps(event), flush=True)


def send(url: str, key: str, method: str, body: dict[str, Any], disconnect: bool) -> None:
    client = openai.OpenAI(base_url=url, api_key=key, max_retries=0).with_raw_response
    methods: dict[str, Any] = {
        "chat": client.chat.completions.create,
        "completions": client.completions.create,
        "responses": client.responses.create,
        "embeddings": client.embeddings.create,
        "models": client.models.list,
        "model": client.models.retrieve,
    }
    response = methods[method](**body)
    data = response.parse()
    for value in data if body.get("stream") or method == "models" else [data]:
        emit(job=response.request_id, value=value.to_dict(warnings=False))
        if disconnect:
            data.close()
            break


for line in sys.stdin:
    try:
        send(**json.loads(line))
        emit()
    except openai.APIStatusError as error:
        emit(job=error.request_id, status=error.status_code, error=error.body)
    except openai.APIError as error:
        if not error.body:
            raise
        emit(error=error.body)
