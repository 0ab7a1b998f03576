// See ../README.md. npm install @grpc/grpc-js @grpc/proto-loader; PROTO is taken from the environment.
import { readFileSync, readdirSync } from "node:fs";
import { join } from "node:path";
import grpc from "@grpc/grpc-js";
import loader from "@grpc/proto-loader";

const [address, folder, image, name] = process.argv.slice(2);
const files = readdirSync(join(process.env.PROTO, "covey/v1")).filter((one) => one.endsWith(".proto"));
const contract = loader.loadSync(files.map((one) => `covey/v1/${one}`), { includeDirs: [process.env.PROTO], keepCase: true, defaults: true });
const covey = grpc.loadPackageDefinition(contract).covey.v1;

// Mutual TLS; the cluster's certificate carries this name on every member.
const [cluster, key, certificate] = ["cluster.crt", "client.key", "client.crt"].map((one) => readFileSync(join(folder, one)));
const trusted = grpc.credentials.createSsl(cluster, key, certificate);
const client = (service) => new covey[service](address, trusted, { "grpc.ssl_target_name_override": "127.0.0.1", "grpc.default_authority": "127.0.0.1" });
const instances = client("Instances");
const operations = client("Operations");

const call = (service, method, request) =>
  new Promise((resolve, reject) => service[method](request, (error, answer) => (error ? reject(error) : resolve(answer))));

// Waits for an operation and throws if it fails.
async function done(operation) {
  const ended = await call(operations, "WaitOperation", { id: operation.id });
  if (ended.err) throw new Error(ended.err);
  return ended;
}

// Opens one stream of a command, sends `data`, closes the input and returns the output.
function attach(operation, stream, data) {
  return new Promise((resolve, reject) => {
    const both = operations.Connect();
    const received = [];
    both.on("data", (frame) => received.push(frame.data));
    both.on("error", reject);
    both.on("end", () => resolve(Buffer.concat(received).toString()));
    both.write({ id: operation.id, secret: operation.metadata.fields.fds.structValue.fields[stream].stringValue });
    if (data !== undefined) both.write({ data: Buffer.from(data), end: true });
    both.end();
  });
}

const found = await call(instances, "ListInstances", { recursion: 1 });
console.log("before:", ...found.instances.map((one) => one.name));

const events = client("Events").Watch({ type: "lifecycle" });
events.on("error", () => {}); // cancelled below
const actions = events[Symbol.asyncIterator]();
await actions.next(); // an empty event confirms the watch; no later event is missed
await done(await call(instances, "CreateInstance", { name, source: { type: "image", alias: image } }));
await done(await call(instances, "UpdateInstanceState", { name, action: "start" }));
for (let action = ""; action !== "instance-started"; ) {
  action = (await actions.next()).value.metadata.fields.action.stringValue;
  console.log("event:", action);
}
events.cancel();

const running = await call(instances, "ExecInstance", { name, command: ["cat"], wait_for_websocket: true });
const [, output] = await Promise.all([attach(running, "0", "hello from Node.js\n"), attach(running, "1"), attach(running, "2")]);
process.stdout.write(`output: ${output}`);
console.log("exit code:", (await done(running)).metadata.fields.return.numberValue);
