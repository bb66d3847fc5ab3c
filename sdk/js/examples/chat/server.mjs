// A chat whose answers stream to the browser while a model generates them. Start a cluster, this server,
// and one model worker per GPU:
//
//   fairlane dev
//   node server.mjs        # then open http://127.0.0.1:8080
//   node model.mjs
import { createServer } from "node:http";
import { readFile } from "node:fs/promises";
import { Client } from "@fairlane/client";

const client = new Client();
const page = await readFile(new URL("page.html", import.meta.url));

const server = createServer(async (req, res) => {
  const url = new URL(req.url ?? "/", "http://localhost");
  if (url.pathname === "/answer") return await answer(url.searchParams, res);
  res.writeHead(url.pathname === "/" ? 200 : 404, { "content-type": "text/html; charset=utf-8" });
  res.end(url.pathname === "/" ? page : "not found");
});

/**
 * Streams the model's output to the browser as it arrives.
 *
 * @param {URLSearchParams} ask
 * @param {import("node:http").ServerResponse} res
 */
async function answer(ask, res) {
  const gone = new AbortController();
  res.on("close", () => gone.abort());
  try {
    // Scheduling is fair across users. A browser that reconnects sends the same ID and gets the same job.
    const job = await client.enqueue("chat", ask.get("question"), {
      queue: "chat",
      user: ask.get("user") ?? "",
      idempotencyKey: ask.get("id") ?? undefined,
    });
    res.writeHead(200, {
      "content-type": "text/event-stream",
      "cache-control": "no-store",
      "x-accel-buffering": "no", // or nginx holds the words back until its buffer is full
    });
    for await (const event of job.sse({ signal: gone.signal })) res.write(event);
  } catch (error) {
    if (!gone.signal.aborted) console.error(error);
    if (!res.headersSent) res.writeHead(500);
  }
  res.end();
}

server.listen(Number(process.env.PORT ?? 8080), "127.0.0.1", () =>
  console.log("listening", server.address()),
);
