// See ../README.md. Needs the npm package of deploy/package-clients.
import { setTimeout as sleep } from "node:timers/promises";
import { Code, connect, ConnectError, createClient, Events, Instances } from "covey";

const [image, name, remote] = process.argv.slice(2);
const transport = await connect({ remote, token: process.env.COVEY_TOKEN });
const instances = createClient(Instances, transport);

/**
 * Yields the lifecycle events after `position`, and resumes the stream when its member is lost.
 * @param {bigint} position
 */
async function* follow(position) {
  const finished = new AbortController(); // leaving a loop does not cancel its stream
  try {
    for (; ; await sleep(1000)) {
      try {
        const request = { type: "lifecycle", after: position };
        for await (const event of createClient(Events, transport).watch(request, { signal: finished.signal })) {
          position = event.number;
          if (event.lifecycle) yield event.lifecycle;
        }
      } catch (error) {
        if (![Code.Unavailable, Code.Canceled].includes(ConnectError.from(error).code)) throw error;
      }
    }
  } finally {
    finished.abort();
  }
}

const { eventNumber } = await instances.listInstances({ pageSize: 1 });
const instance = await instances.launchInstance({ name, image });
console.log("launched on", instance.location);

async function* input() {
  yield { name, command: ["cat"], stdin: Buffer.from("hello from Node.js\n") };
}
for await (const part of instances.runCommand(input())) {
  process.stdout.write(part.stdout);
  if (part.exitStatus !== undefined) console.log(`exit status: ${part.exitStatus}`);
}

for await (const event of follow(eventNumber)) {
  if (event.name !== name) continue;
  console.log("event:", event.action);
  if (event.action === "instance-deleted") break;
}
