/** Firewall rules. */
import type { JSX } from "preact";

import { Card, ResourceTable, Tags } from "../../components/basics";
import { NAME_FIELD, USED_BY, nameColumn } from "../../components/collection";
import { AskButton, DeleteButton, type FieldsOf } from "../../components/dialog";
import { EditButton, NewButton } from "../../components/editor";
import type { ValueSpec } from "../../components/list_form";
import { apiUrl, segments, update } from "../../data/api";
import { useResource } from "../../data/resource";
import { useProject } from "../../data/session";
import type {
  CreateNetworkAclRequest,
  Network,
  NetworkAcl,
  NetworkAclRule,
  UpdateNetworkAclRequest,
  UpdateNetworkRequest,
} from "../../data/types";

const RULE = {
  action: { label: "Action", choices: ["allow", "reject", "drop"] },
  protocol: { label: "Protocol", choices: [["", "any"], "tcp", "udp", "icmp4", "icmp6"] },
  source: { label: "Source", hint: "Addresses or subnets. Empty means any." },
  source_port: { label: "Source ports" },
  destination: { label: "Destination" },
  destination_port: { label: "Destination ports", hint: "For example, 80,8000-8099." },
  description: { label: "Comment" },
  state: { label: "State", choices: ["enabled", "logged", "disabled"] },
} satisfies FieldsOf<NetworkAclRule, ValueSpec>;
const FIELDS = ["description", "ingress", "egress"] as const;
const SHAPE = {
  entity: "network_acl",
  lists: {
    ingress: { noun: "ingress rule", serverNoun: "ingress rule", columns: RULE },
    egress: { noun: "egress rule", serverNoun: "egress rule", columns: RULE },
  },
};

function describe({ action, protocol, source, destination, destination_port: port, state }: NetworkAclRule): string {
  return [
    action,
    protocol ?? "any",
    port,
    source && `from ${source}`,
    destination && `to ${destination}`,
    state === "disabled" && "(disabled)",
  ]
    .filter(Boolean)
    .join(" ");
}

function ApplyButton({ acl, project, networks }: { acl: string; project: string; networks: string[] }): JSX.Element {
  const added = (list = ""): string => [...new Set([...list.split(/\s*,\s*/), acl])].filter(Boolean).join();
  return (
    <AskButton
      label="Apply"
      title={`Apply ${acl} to a network`}
      text="By default, the network then rejects incoming traffic that no rule of its ACLs allows."
      disabled={networks.length === 0}
      fields={{
        name: { label: "Network", choices: networks },
        egress: {
          label: "Outgoing traffic that matches no rule",
          choices: [
            ["", "As the network has it; rejected by default"],
            ["allow", "Allow"],
          ],
        },
      }}
      submit={({ name, egress }) =>
        update<Network, UpdateNetworkRequest>(
          apiUrl(segments`/networks/${name}`, { project }),
          ({ description, config }) => ({
            description,
            config: {
              ...config,
              ...(egress && { "security.acls.default.egress.action": egress }),
              "security.acls": added(config["security.acls"]),
            },
          }),
        )
      }
    />
  );
}

export function Acls({ networks }: { networks: string[] }): JSX.Element {
  const project = useProject();
  const acls = useResource<NetworkAcl[]>(apiUrl("/network-acls", { project, recursion: 1 }), /^network-acl-/);
  const urlOf = (name: string): string => apiUrl(segments`/network-acls/${name}`, { project });
  return (
    <Card
      title="Firewall rules (ACLs)"
      actions={
        <NewButton<CreateNetworkAclRequest>
          kind="ACL"
          {...SHAPE}
          fields={["name", ...FIELDS]}
          values={{ name: NAME_FIELD }}
          url={apiUrl("/network-acls", { project })}
        />
      }
    >
      <ResourceTable
        from={acls}
        empty={["No ACLs", "Create one, and apply it to a network."]}
        columns={[
          nameColumn(),
          ["Ingress", (acl) => <Tags names={acl.ingress.map(describe)} />],
          ["Egress", (acl) => <Tags names={acl.egress.map(describe)} />],
          USED_BY,
        ]}
        actions={({ name }) => (
          <>
            <ApplyButton acl={name} project={project} networks={networks} />
            <EditButton<UpdateNetworkAclRequest>
              what={`ACL ${name}`}
              url={urlOf(name)}
              {...SHAPE}
              fields={[...FIELDS, "config"]}
            />
            <DeleteButton what={`ACL ${name}`} url={urlOf(name)} />
          </>
        )}
      />
    </Card>
  );
}
