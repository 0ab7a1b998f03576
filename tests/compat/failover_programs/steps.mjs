// Connects with COVEY_TOKEN, runs each step that standard input names, and prints how it has ended.
import assert from "node:assert";
import { createInterface } from "node:readline";
import { Code, connect, createClient, InstanceCondition, Instances, Operations, Server } from "covey";

const transport = await connect({ token: process.env.COVEY_TOKEN });
const [instances, name] = [createClient(Instances, transport), process.argv[2]];
const steps = {
  async cycle() {
    await instances.launchInstance({ name, image: "busybox" });
    assert.equal((await instances.stopInstance({ name, force: true })).status, "Stopped");
    await instances.destroyInstance({ name });
  },
  set: () =>
    createClient(Server, transport).updateServer({
      config: { "core.bgp_routerid": "10.0.0.1" },
      updateMask: { paths: ["config"] },
    }),
  instance: () => instances.waitInstance({ name, condition: InstanceCondition.STOPPED, timeoutSeconds: 20n }),
  operation: () => createClient(Operations, transport).waitOperation({ id: name, timeout: "20" }),
  refresh: () => instances.createInstance({ name, source: { type: "copy", refresh: true } }),
  list: () => instances.listInstances({}),
};
for await (const line of createInterface({ input: process.stdin })) {
  console.log(
    await steps[line]().then(
      () => "OK",
      (error) => `${Code[error.code]} ${error.message}`,
    ),
  );
}
