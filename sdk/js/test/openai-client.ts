// Makes calls with the openai package for e2e/models. Its client_test.go describes the protocol.
import { createInterface } from "node:readline";
import OpenAI, { type APIPromise } from "openai";

interface Call {
  url: string;
  key: string;
  method: string;
  body: { model: string; stream?: boolean };
  disconnect: boolean;
}

function emit(event: object): void {
  console.log(JSON.stringify(event));
}

async function send({ url, key, method, body, disconnect }: Call): Promise<void> {
  const client = new OpenAI({ baseURL: url, apiKey: key, maxRetries: 0 });
  const methods: Record<string, () => APIPromise<unknown>> = {
    chat: () => client.chat.completions.create(body as OpenAI.ChatCompletionCreateParams),
    completions: () => client.completions.create(body as OpenAI.CompletionCreateParams),
    responses: () => client.responses.create(body),
    embeddings: () => client.embeddings.create(body as OpenAI.EmbeddingCreateParams),
    models: () => client.models.list(),
    model: () => client.models.retrieve(body.model),
  };
  const { data, request_id: job } = await methods[method]!().withResponse();
  for await (const value of body.stream || method === "models" ? (data as AsyncIterable<unknown>) : [data]) {
    emit({ job, value });
    if (disconnect) break;
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  try {
    await send(JSON.parse(line) as Call);
    emit({});
  } catch (error) {
    if (!(error instanceof OpenAI.APIError) || !error.error) throw error;
    emit({ job: error.requestID, status: error.status as unknown, error: error.error as unknown });
  }
}
