// Usage: send.mjs file|command|unary complete|fails|aborts|mistyped. Prints how the call has ended.
import { setTimeout as sleep } from "node:timers/promises";
import { Code, connect, createClient, Instances } from "covey";

const [what, how] = process.argv.slice(2);
const instances = createClient(Instances, await connect());
const controller = new AbortController();
const options = { signal: controller.signal };
const data = Buffer.from("new");

async function* input() {
  yield what === "file"
    ? { name: "c1", path: "/conf", data }
    : { name: "c1", command: ["sh", "-c", "cat >/input && cp /input /conf"], stdin: data };
  if (how === "complete") return;
  await sleep(500); // lets the server begin
  if (how === "fails") throw new Error("read failed");
  if (how === "aborts") controller.abort();
  if (how === "mistyped") yield { data: 1, stdin: 1 };
}

try {
  if (what === "unary") await instances.listInstances({ recursion: "many" });
  else if (what === "file") await instances.writeInstanceFile(input(), options);
  else for await (const part of instances.runCommand(input(), options)) void part;
  console.log("OK");
} catch (error) {
  console.log(Code[error.code], error.rawMessage);
}
await sleep(200); // the reset must leave before the connection closes
