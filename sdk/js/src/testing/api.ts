import { reasonOf, type FairlaneError } from "../errors.js";
import { envelope, type Json } from "../wire.js";
import { Unsupported } from "./unsupported.js";

/** Method handles one request of the API, and throws a FairlaneError or Unsupported to reject it. */
export type Method = (request: Json, signal: AbortSignal | undefined) => Json | Promise<Json>;

/** serve returns a fetch that speaks the Connect protocol. A stream has exactly one message. */
export function serve(methods: Record<string, Method>): typeof fetch {
  return async (url, init) => {
    const name = (url as string).slice((url as string).lastIndexOf("/") + 1),
      body = init!.body as string | Uint8Array,
      streams = typeof body !== "string";
    const request = JSON.parse(streams ? Buffer.from(body.subarray(5)).toString() : body) as Json;
    const method = methods[name];
    let error: Json;
    try {
      if (!method) throw new Unsupported(name);
      const message = await method(request, init!.signal ?? undefined);
      return streams ? stream([envelope(message)], {}) : Response.json(message);
    } catch (thrown) {
      if (thrown instanceof Unsupported) error = { code: "unimplemented", message: thrown.message };
      else if (reasonOf(thrown) && !init!.signal?.aborted) error = refusal(thrown as FairlaneError);
      else throw thrown;
    }
    return streams ? stream([], { error }) : Response.json(error, { status: 400 });
  };
}

function stream(messages: Uint8Array[], end: Json): Response {
  const last = envelope(end);
  last[0] = 2;
  return new Response(Buffer.concat([...messages, last]), {
    headers: { "content-type": "application/connect+json" },
  });
}

/** refusal puts the reason and the code into a google.rpc.ErrorInfo. Its fields are shorter than 128 bytes. */
function refusal({ reason, code, message }: FairlaneError): Json {
  const field = (number: number, value: string) =>
    String.fromCharCode((number << 3) | 2, value.length) + value;
  const value = btoa(field(1, reason) + field(3, field(1, "code") + field(2, code)));
  return { code: "failed_precondition", message, details: [{ type: "google.rpc.ErrorInfo", value }] };
}
