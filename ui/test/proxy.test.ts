// The dashboard behind nginx with default settings, and what Chromium sends under a foreign name.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { Cluster, freePort, owned } from "../../sdk/js/test/cluster.js";
import { browse } from "./chromium.js";

const resolver = ["--host-resolver-rules=MAP *.example.com 127.0.0.1", "--no-proxy-server"];

void test("a page under a rebound name cannot pass for Node's fetch", async (t) => {
  const cluster = await Cluster.start({ nodes: 1 });
  t.after(() => cluster.stop());
  const browser = await browse(resolver);
  t.after(() => browser.close());
  const page = await browser.newPage();
  await page.goto(cluster.endpoints[0]!.replace("127.0.0.1", "rebound.example.com") + "/healthz");
  const reasons = await page.evaluate(async () => {
    const all = new Set<string | null>();
    for (const method of ["GET", "HEAD", "POST"])
      for (const mode of ["cors", "no-cors", "same-origin"] as const)
        for (const language of ["*", ""]) {
          const headers = { "accept-language": language, authorization: "Bearer invalid", origin: "" };
          const init = { method, mode, headers, referrerPolicy: "no-referrer" } as const;
          all.add((await fetch("/fairlane.v1.ClusterService/Status", init)).headers.get("fairlane-reason"));
        }
    return [...all];
  });
  assert.deepEqual(reasons, ["FOREIGN_PAGE"]);
});

for (const secure of [true, false])
  void test(`the dashboard works behind default nginx ${secure ? "with" : "without"} TLS`, async (t) => {
    const cluster = await Cluster.start({ nodes: 1 });
    t.after(() => cluster.stop());
    const { dir } = cluster,
      data = ["--data", join(dir, "n0")];
    cluster.run("key", "create", "root", "--role", "admin", ...data);
    const [key] = /flk_\w+/.exec(cluster.run("key", "create", "ops", "--role", "operator", ...data))!;
    cluster.run("auth", "on", "--yes", ...data);
    cluster.run("tls", "init", "--dir", join(dir, "certs"), "--node", "node,jobs.example.com");
    const port = await freePort(),
      pair = cluster.tls("node");
    const paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(
      (k) => `${k}_temp_path ${dir}/${k};`,
    );
    writeFileSync(
      join(dir, "nginx.conf"),
      `daemon off; master_process off; pid ${dir}/pid; events {} http { access_log off; ${paths.join("")}
        server { listen 127.0.0.1:${port} ${secure ? "ssl" : ""};
          ssl_certificate ${pair.cert}; ssl_certificate_key ${pair.key};
          location / { proxy_pass ${cluster.endpoints[0]}; } } }`,
    );
    const nginx = owned(
      spawn("/usr/sbin/nginx", ["-e", "stderr", "-c", join(dir, "nginx.conf")], { stdio: "ignore" }),
    );
    t.after(() => nginx.kill("SIGKILL"));
    while (!existsSync(join(dir, "pid")) && nginx.exitCode === null) await setTimeout(20);

    const browser = await browse(resolver);
    t.after(() => browser.close());
    const context = await browser.newContext({ ignoreHTTPSErrors: true });
    context.setDefaultTimeout(60_000);
    const page = await context.newPage(),
      url = `http${secure ? "s" : ""}://jobs.example.com:${port}`;
    await page.goto(url + "/queues");
    await page.getByLabel("API key").fill(key);
    await page.getByRole("button", { name: "Sign in" }).click();
    await page.getByText("Signed in as").waitFor();
    assert.deepEqual(
      (await context.cookies()).map((cookie) => cookie.secure),
      [secure],
    );

    // A sibling host is the same site, so the browser would attach the cookie to its requests.
    const sibling = await context.newPage();
    await sibling.goto(url.replace("jobs.", "other.") + "/healthz");
    const enqueue = async ([url, queue]: string[]) => {
      for (const mode of ["cors", "no-cors"] as const)
        await fetch(url + "/fairlane.v1.JobService/Enqueue", {
          method: "POST",
          mode,
          credentials: "include",
          headers: { "content-type": "application/json" },
          body: JSON.stringify({ job: { kind: "k", queue } }),
        }).catch(() => {});
    };
    await sibling.evaluate(enqueue, [url, "from_sibling"]);
    await sibling.close();
    await page.evaluate(enqueue, [url, "from_dashboard"]);
    await page.getByText("from_dashboard").first().waitFor();
    assert.equal(await page.getByText("from_sibling").count(), 0);

    await cluster.kill(0);
    await page.getByText("A proxy or load balancer responded with HTTP status 502").first().waitFor();
  });
