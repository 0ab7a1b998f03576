/** The cluster: members, join tokens, and the tabs for planning. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";

import { Card, Empty, Page, Status, Table, Tabs, Tags } from "../../components/basics";
import { Meter } from "../../components/charts";
import { AskButton, showToken } from "../../components/dialog";
import { EditButton } from "../../components/editor";
import { apiUrl, forEachLimited, get, post, segments } from "../../data/api";
import { command, encodeToken, formatBytes } from "../../data/format";
import { instances } from "../../data/instances";
import { viewsServer } from "../../data/roles";
import { isAdministrator, isClustered, isOffline, members } from "../../data/session";
import { repeat, useStore } from "../../data/store";
import type { Member, MemberState, Operation } from "../../data/types";
import { MaintenanceButton } from "./maintenance";
import { Rebalance } from "./rebalance";
import { WhatIf } from "./what_if";

const LOAD_POLL_MS = 5000;
const ROLE_NAMES: Record<string, string> = {
  "database-leader": "leader",
  database: "voter",
  "database-standby": "stand-by",
};

function useMemberStates(): Record<string, MemberState | undefined> {
  const [states, setStates] = useState<Record<string, MemberState | undefined>>({});
  const sample = async ({ server_name: name }: Member): Promise<void> => {
    const url = apiUrl(segments`/cluster/members/${name}/state`);
    // A member that does not respond is shown without load until its status explains why.
    const state = isOffline(name) ? undefined : await get<MemberState>(url).catch(() => undefined);
    setStates((old) => ({ ...old, [name]: state }));
  };
  useEffect(() => repeat(() => forEachLimited(members.value, sample), LOAD_POLL_MS), [members.value.length]);
  return states;
}

function MemberActions({ member }: { member: Member }): JSX.Element {
  const name = member.server_name;
  const url = apiUrl(segments`/cluster/members/${name}`);
  return (
    <>
      <MaintenanceButton member={member} />
      <EditButton
        what={name}
        url={url}
        entity="cluster"
        fields={["description", "failure_domain", "roles", "groups", "config"]}
      />
    </>
  );
}

async function createJoinToken({ name }: { name: string }): Promise<void> {
  const operation = await post<Operation>(apiUrl("/cluster/members"), { server_name: name });
  showToken(
    `Join token for ${name}`,
    "On the new host, run “covey admin init” and paste this token. It works once.",
    encodeToken("server_name", name, operation.metadata),
  );
}

function Members(): JSX.Element {
  const list = useStore(members);
  const states = useMemberStates();
  const counts = new Map<string, number>();
  useStore(instances).value?.forEach(({ location }) => counts.set(location, (counts.get(location) ?? 0) + 1));
  const memory = ({ sysinfo: { total_ram: total, free_ram, buffered_ram } }: MemberState): JSX.Element => {
    const used = total - free_ram - buffered_ram;
    return <Meter used={used} total={total} label={`${formatBytes(used)} of ${formatBytes(total)}`} />;
  };
  return (
    <Card
      title="Members"
      actions={
        isAdministrator() && (
          <AskButton
            label="Add member"
            title="Create a join token"
            button="Create token"
            primary
            submit={createJoinToken}
            fields={{ name: { label: "Name of the new member", required: true } }}
            command={({ name }) => command`cluster add ${name}`}
          />
        )
      }
    >
      <Table
        rows={list}
        empty={["Loading…", ""]}
        columns={[
          [
            "Name",
            (member) => (
              <>
                <strong>{member.server_name}</strong>
                <small>{member.url}</small>
              </>
            ),
          ],
          [
            "Status",
            (member) => (
              <>
                <Status text={member.status} />
                {member.status !== "Online" && <small>{member.message}</small>}
              </>
            ),
          ],
          ["Roles", (member) => <Tags names={member.roles.map((role) => ROLE_NAMES[role] ?? role)} />],
          ["Failure domain", (member) => member.failure_domain],
          ["Instances", (member) => counts.get(member.server_name) ?? 0],
          ["Load", (member) => states[member.server_name]?.sysinfo.load_averages[0]?.toFixed(2)],
          ["Memory, with cache", ({ server_name: name }) => states[name] && memory(states[name])],
        ]}
        actions={isAdministrator() ? (member) => <MemberActions member={member} /> : undefined}
      />
    </Card>
  );
}

export function ClusterScreen({ tab }: { tab: string }): JSX.Element {
  const planning = isClustered() && viewsServer();
  if (planning && (tab === "what-if" || tab === "rebalance")) {
    return (
      <Page title="Cluster">
        <Tabs base={["cluster"]} names={["Members", "What if", "Rebalance"]} current={tab} />
        {tab === "what-if" ? <WhatIf /> : <Rebalance />}
      </Page>
    );
  }
  return (
    <Page title="Cluster">
      {planning && <Tabs base={["cluster"]} names={["Members", "What if", "Rebalance"]} current="members" />}
      {isClustered() ? (
        <Members />
      ) : (
        <div class="card">
          <Empty title="This server is not clustered">Run “covey cluster enable NAME” on it to add more hosts.</Empty>
        </div>
      )}
    </Page>
  );
}
