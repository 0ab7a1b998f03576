/** DNS zones and their records. */
import type { JSX } from "preact";

import { Card, Page, ResourceTable, Tags } from "../../components/basics";
import { NAME_FIELD, NAME_WORDS, USED_BY, nameColumn } from "../../components/collection";
import { AskButton, DeleteButton, type FieldSpec, type FieldsOf } from "../../components/dialog";
import { EditButton, NewButton } from "../../components/editor";
import { type ListSpec, type ValueSpec, newRow } from "../../components/list_form";
import { apiUrl, change, segments } from "../../data/api";
import { useResource } from "../../data/resource";
import { link } from "../../data/route";
import { useProject } from "../../data/session";
import type {
  CreateNetworkZoneRecordRequest,
  CreateNetworkZoneRequest,
  NetworkZone,
  NetworkZoneRecord,
  NetworkZoneRecordEntry,
  UpdateNetworkZoneRecordRequest,
  UpdateNetworkZoneRequest,
} from "../../data/types";

const ENTRIES: ListSpec = {
  noun: "entry",
  serverNoun: "entry",
  columns: {
    type: {
      label: "Type",
      required: true,
      names: ["invalid type"],
      suggestions: ["A", "AAAA", "CNAME", "MX", "SRV", "TXT"],
    },
    value: { label: "Value", required: true, names: ["invalid value"] },
    ttl: { label: "TTL", hint: "In seconds. Empty means 300.", kind: "number" },
  } satisfies FieldsOf<NetworkZoneRecordEntry, ValueSpec>,
};
const RECORD_NAME: FieldSpec = {
  ...NAME_FIELD,
  hint: "Without the zone. Use @ for the zone itself.",
  names: [...NAME_WORDS, "wildcard", "would be below", '"@"'],
};
const RECORD = { entity: "", lists: { entries: ENTRIES } };

export function Zones(): JSX.Element {
  const project = useProject();
  const urlOf = (name: string): string => apiUrl(segments`/network-zones/${name}`, { project });
  return (
    <Card
      title="DNS zones"
      actions={
        <AskButton
          label="Create zone"
          title="Create a DNS zone"
          button="Create"
          primary
          text="To publish a network's instances, name the zone in the network's key dns.zone.forward."
          fields={{
            name: { ...NAME_FIELD, hint: "For example, lab.example.net." },
            address: {
              label: "Secondary server",
              hint: "The address of a DNS server that may transfer the zone.",
              names: [".address"],
            },
            key: { label: "Its TSIG key", hint: "In Base64. Optional.", secret: true, names: [".key"] },
          }}
          submit={({ name, address, key }) =>
            change<CreateNetworkZoneRequest>("POST", apiUrl("/network-zones", { project }), {
              name,
              config: {
                ...(address && { "peers.secondary.address": address }),
                ...(key && { "peers.secondary.key": key }),
              },
            })
          }
        />
      }
    >
      <ResourceTable
        from={useResource<NetworkZone[]>(apiUrl("/network-zones", { project, recursion: 1 }), /^network-zone-/)}
        empty={["No zones", "A zone gives the names of instances to your DNS servers."]}
        columns={[nameColumn((zone) => link("networks", "zones", zone.name)), USED_BY]}
        actions={({ name }) => (
          <>
            <EditButton<UpdateNetworkZoneRequest>
              what={`zone ${name}`}
              url={urlOf(name)}
              entity="network_zone"
              fields={["description", "config"]}
            />
            <DeleteButton what={`zone ${name}`} url={urlOf(name)} />
          </>
        )}
      />
    </Card>
  );
}

export function ZoneScreen({ name }: { name: string }): JSX.Element {
  const project = useProject();
  const path = segments`/network-zones/${name}/records`;
  const urlOf = (record: NetworkZoneRecord): string => apiUrl(path + segments`/${record.name}`, { project });
  return (
    <Page
      title={name}
      parent={["Networks", link("networks")]}
      actions={
        <NewButton<CreateNetworkZoneRecordRequest>
          kind="record"
          {...RECORD}
          fields={["name", "entries"]}
          values={{ name: RECORD_NAME }}
          initial={{ name: "", entries: [newRow(ENTRIES)] }}
          url={apiUrl(path, { project })}
        />
      }
    >
      <Card title="Records">
        <ResourceTable
          from={useResource<NetworkZoneRecord[]>(apiUrl(path, { project, recursion: 1 }), /^network-zone-/)}
          empty={["No records", "Instances get theirs automatically. Add others here."]}
          columns={[
            nameColumn(),
            ["Entries", (record) => <Tags names={record.entries.map(({ type, value }) => `${type} ${value}`)} />],
          ]}
          actions={(record) => (
            <>
              <EditButton<UpdateNetworkZoneRecordRequest>
                what={`record ${record.name}`}
                url={urlOf(record)}
                {...RECORD}
                fields={["description", "entries", "config"]}
              />
              <DeleteButton what={`record ${record.name}`} url={urlOf(record)} />
            </>
          )}
        />
      </Card>
    </Page>
  );
}
