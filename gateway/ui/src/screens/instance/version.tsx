/** Updates an application from a registry. */
import type { JSX } from "preact";

import { AskButton } from "../../components/dialog";
import { apiUrl, change, get } from "../../data/api";
import { instanceUrl, isActive } from "../../data/instances";
import { useResource } from "../../data/resource";
import type { Image, Instance, RebuildInstanceRequest } from "../../data/types";
import { type RegistryChoice, registrySource } from "../launch/source";
import { isBetweenRuns, setState } from "./power";

/** The server downloads the image and checks the request while the application is still running. */
async function update(shown: Instance, choice: RegistryChoice): Promise<void> {
  const url = instanceUrl(shown, "/rebuild");
  const { metadata } = await change<RebuildInstanceRequest>("POST", url, {
    source: registrySource(choice),
    prepare: true,
  });
  const instance = await get<Instance>(instanceUrl(shown));
  const runs = isActive(instance) || isBetweenRuns(instance);
  if (runs && instance.ephemeral) {
    throw new Error("The instance is ephemeral, so stopping it would delete it.");
  }
  if (runs) {
    await setState(instance, "stop");
  }
  try {
    await change<RebuildInstanceRequest>("POST", url, {
      source: { type: "image", fingerprint: metadata?.fingerprint as string },
    });
  } finally {
    if (runs) {
      await setState(instance, "start");
    }
  }
}

export function NewVersionButton({ instance }: { instance: Instance }): JSX.Element {
  const { name, project, config } = instance;
  const images = useResource<Image[]>(apiUrl("/images", { recursion: 1, project }), /^image-/).value;
  const source = images?.find(({ fingerprint }) => fingerprint === config["volatile.base_image"])?.update_source;
  return (
    <AskButton
      label="New version"
      title={`Update ${name} from a registry?`}
      danger
      disabled={!images}
      text="Its root disk is replaced, and it restarts if it is running. Settings, addresses and attached volumes stay."
      fields={{
        registry: { label: "Registry", required: true, initial: source?.server ?? "" },
        alias: { label: "Name and tag", required: true, initial: config["image.id"] ?? "" },
        user: { label: "User" },
        password: { label: "Password", secret: true },
        certificate: { label: "Private certificate authority", multiline: true, initial: source?.certificate ?? "" },
      }}
      submit={(choice) => update(instance, choice)}
    />
  );
}
