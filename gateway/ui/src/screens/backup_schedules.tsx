/** The backup schedules of the database, and of all instances. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Card, Loaded, Search, Table } from "../components/basics";
import {
  INSTANCE_BACKUP_KEYS,
  ScheduleButton,
  ScheduleCard,
  ScheduleInput,
  type ScheduleKeys,
  TargetInput,
  describeValue,
  retentionKeys,
} from "../components/schedules";
import { Writable } from "../components/writable";
import { apiUrl } from "../data/api";
import { instanceKey, instanceUrl, instances } from "../data/instances";
import { useResource } from "../data/resource";
import { operates } from "../data/roles";
import { link } from "../data/route";
import { selectedProject } from "../data/session";
import { useStore } from "../data/store";
import type { Config, Instance, ServerInfo } from "../data/types";

const ROWS_PER_PAGE = 100;
const DATABASE_KEYS: ScheduleKeys = {
  "backups.database.target": { label: "Backup target", control: TargetInput, placeholder: "None: no backups" },
  "backups.database.schedule": { label: "Create backups", control: ScheduleInput, placeholder: "Default: daily" },
  ...retentionKeys("backups.database.keep", "7"),
};

function valueOf({ expanded_config: config }: Instance, key: string): string {
  const spec = INSTANCE_BACKUP_KEYS[key];
  return spec && (key === "backups.schedule" || config["backups.schedule"]) ? describeValue(spec, config[key]) : "";
}

function InstanceSchedules(): JSX.Element {
  const all = useStore(instances);
  const project = useStore(selectedProject);
  const [search, setSearch] = useState("");
  const rows = [...(all.value?.values() ?? [])]
    .filter((one) => (!project || one.project === project) && instanceKey(one).includes(search))
    .sort((a, b) => (instanceKey(a) < instanceKey(b) ? -1 : 1));
  return (
    <Card title="Instances" actions={<Search label="Search instances" value={search} onChange={setSearch} />}>
      <Loaded from={all}>
        {() => (
          <Table
            rows={rows}
            pageSize={ROWS_PER_PAGE}
            empty={["No instances", ""]}
            columns={[
              ["Name", (one) => <a href={link("instances", one.project, one.name, "backups")}>{one.name}</a>],
              ["Project", (one) => one.project],
              ["Schedule", (one) => valueOf(one, "backups.schedule")],
              ["Target", (one) => valueOf(one, "backups.target")],
              ["Kept", (one) => valueOf(one, "backups.keep")],
            ]}
            actions={(one) => (
              <Writable value={operates(one.project)}>
                <ScheduleButton
                  what={`backups of ${one.name}`}
                  url={instanceUrl(one)}
                  keys={INSTANCE_BACKUP_KEYS}
                  config={one.config}
                  expanded={one.expanded_config}
                />
              </Writable>
            )}
          />
        )}
      </Loaded>
    </Card>
  );
}

export function BackupSchedules(): JSX.Element {
  return (
    <>
      <Loaded from={useResource<ServerInfo>(apiUrl(""), /^config-/)}>
        {({ config = {} }) => (
          <ScheduleCard
            title="The cluster's database"
            what="backups of the database"
            url={apiUrl("")}
            keys={DATABASE_KEYS}
            config={config as Config}
          />
        )}
      </Loaded>
      <InstanceSchedules />
    </>
  );
}
