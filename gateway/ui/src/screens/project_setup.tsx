/** The two steps that hand a project to a team: setting it up, and inviting a colleague. */
import type { JSX } from "preact";

import { NAME_FIELD } from "../components/collection";
import { AskButton, type FieldSpec, showToken } from "../components/dialog";
import { notify } from "../components/feedback";
import { apiUrl, post } from "../data/api";
import { command, shellWord } from "../data/format";
import { ADDRESSES_KEY, createTrustToken, splitList } from "../data/projects";
import { useResource } from "../data/resource";
import type { Config, Network, ProjectSetup, SetUpProjectRequest, StoragePool } from "../data/types";

const QUOTAS = {
  "limits.instances": { label: "Instances", digits: true },
  "limits.cpu": { label: "CPUs", digits: true },
  "limits.memory": { label: "Memory", hint: "Such as 16GiB." },
  "limits.disk": { label: "Disk space", hint: "Such as 200GiB." },
} satisfies Record<string, FieldSpec>;

type Quota = keyof typeof QUOTAS;
type Values = Record<"name" | "description" | "pool" | "network" | "addresses" | Quota, string>;

const QUOTA_FIELDS = Object.fromEntries(
  Object.entries(QUOTAS).map(([key, spec]) => [key, { ...spec, placeholder: "No quota" }]),
) as Record<string, FieldSpec> as Record<Quota, FieldSpec>;

function quotasOf(values: Values): Config {
  const given = (Object.keys(QUOTAS) as Quota[]).filter((key) => values[key].trim());
  return Object.fromEntries(given.map((key) => [key, values[key].trim()]));
}

function setupCommand(values: Values): string {
  const { name, description, pool, network, addresses } = values;
  const flags = Object.entries({ description, storage: pool, network }).filter(([, value]) => value);
  const words = [
    ...flags.flatMap(([flag, value]) => [`--${flag}`, value]),
    ...splitList(addresses).flatMap((address) => ["--address", address]),
    ...Object.entries(quotasOf(values)).flatMap(([key, value]) => ["-c", `${key}=${value}`]),
  ];
  return name && `covey project setup ${[name, ...words].map(shellWord).join(" ")}`;
}

async function setUp(values: Values): Promise<void> {
  const { name, description, pool, network, addresses } = values;
  const made = await post<ProjectSetup, SetUpProjectRequest>(apiUrl("/project-setups"), {
    name,
    description,
    pool,
    network,
    config: { ...quotasOf(values), [ADDRESSES_KEY]: splitList(addresses).join(",") },
  });
  notify(`Project ${name} is ready, with the pool ${made.pool} and the network ${made.network}. Invite a colleague.`);
}

function choicesOf(objects: { name: string; status: string }[] = []): FieldSpec["choices"] {
  return [
    ["", "As in the project default"],
    ...objects.filter(({ status }) => status === "Created").map(({ name }) => name),
  ];
}

export function SetUpButton(): JSX.Element {
  const pools = useResource<StoragePool[]>(apiUrl("/storage-pools", { recursion: 1 }), /^storage-pool-/).value;
  const networks = useResource<Network[]>(apiUrl("/networks", { recursion: 1 }), /^network-/).value;
  return (
    <AskButton<keyof Values>
      label="Set up project"
      title="Set up a project for a team"
      button="Set up"
      primary
      disabled={!pools || !networks}
      text="The project is restricted, and can launch the cluster's images at once. Quotas are optional."
      fields={{
        name: NAME_FIELD,
        description: { label: "Description" },
        pool: { label: "Storage pool", choices: choicesOf(pools) },
        network: { label: "Network", choices: choicesOf(networks?.filter(({ managed }) => managed)) },
        addresses: {
          label: "Addresses",
          hint: "Free addresses of the hosts' LAN, on which the team can expose ports. Comma-separated.",
          names: ["address", ADDRESSES_KEY],
        },
        ...QUOTA_FIELDS,
      }}
      command={setupCommand}
      submit={setUp}
    />
  );
}

export function InviteButton({ project }: { project: string }): JSX.Element {
  return (
    <AskButton
      label="Invite"
      title={`Invite a colleague to ${project}`}
      button="Create token"
      text="Your colleague becomes an operator of this project, and of nothing else."
      fields={{ name: NAME_FIELD }}
      command={({ name }) => name && command`project invite ${project} ${name}`}
      submit={async ({ name }) =>
        showToken(
          `Trust token for ${name}`,
          "Send it privately. It works once, in “covey remote add work TOKEN”.",
          await createTrustToken(name, [project]),
        )
      }
    />
  );
}
