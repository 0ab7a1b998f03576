/** Trusted certificates and browser logins. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Card, Notice, Page, ResourceTable, Status, Tags } from "../components/basics";
import { NAME_FIELD } from "../components/collection";
import { AskButton, DeleteButton, Dialog, DialogButton, Field, showToken } from "../components/dialog";
import { EditButton } from "../components/editor";
import { Writable } from "../components/writable";
import { apiUrl, change, segments } from "../data/api";
import { command, formatTime, shortName } from "../data/format";
import { isTrue } from "../data/keys";
import { createTrustToken, splitList } from "../data/projects";
import { useResource } from "../data/resource";
import { viewsServer } from "../data/roles";
import { isAdministrator } from "../data/session";
import type {
  Certificate,
  Config,
  Login,
  Operation,
  Project,
  UpdateCertificateRequest,
  UpdateServerRequest,
} from "../data/types";

const KINDS: [string, string][] = [
  ["operator", "Operator of projects"],
  ["groups", "Only the roles of its groups, such as read-only"],
  ["admin", "Administrator"],
];

function ClientDialog(): JSX.Element {
  const [form, setForm] = useState({ name: "", kind: "operator", projects: "" });
  const bind = (field: keyof typeof form) => ({
    value: form[field],
    onChange: (value: string) => setForm({ ...form, [field]: value }),
  });
  const { name, kind } = form;
  const projects = kind === "operator" ? splitList(form.projects) : [];
  const all = useResource<Project[]>(apiUrl("/projects", { recursion: 1 }), /^project-/).value ?? [];
  const open = all.filter(
    ({ name: project, config }) => projects.includes(project) && config.restricted && !isTrue(config.restricted),
  );
  const submit = async (): Promise<void> => {
    if (kind === "operator" && projects.length === 0) {
      throw new Error("Name at least one project");
    }
    const then = kind === "groups" ? " Then add its identity to a group, under Roles." : "";
    showToken(
      `Trust token for ${name}`,
      `On the client, run “covey remote add NAME TOKEN”. The token works once.${then}`,
      await createTrustToken(name, kind === "admin" ? undefined : projects),
    );
  };
  return (
    <Dialog title="Create a trust token" button="Create token" unsaved={name !== ""} submit={submit}>
      <Field {...NAME_FIELD} {...bind("name")} />
      <Field label="Access" choices={KINDS} {...bind("kind")} />
      {kind === "operator" && (
        <Field label="Projects" hint="Comma-separated." names={["project"]} {...bind("projects")} />
      )}
      {kind === "admin" && (
        <Notice tone="warn">An administrator can do everything, and equals root on the hosts.</Notice>
      )}
      {open.map((one) => (
        <Notice key={one.name} tone="warn">
          The project {one.name} has restricted=false, so this client can become root on the hosts.
        </Notice>
      ))}
    </Dialog>
  );
}

function grantOf({ restricted, projects }: { restricted?: boolean; projects?: string[] }): JSX.Element | string {
  if (!restricted) {
    return "all projects";
  }
  return projects?.length ? <Tags names={projects} /> : "only the roles of its groups";
}

function Certificates(): JSX.Element {
  const certificates = useResource<Certificate[]>(apiUrl("/certificates", { recursion: 1 }), /^certificate-/);
  const urlOf = (fingerprint: string): string => apiUrl(segments`/certificates/${fingerprint}`);
  return (
    <Card
      title="Trusted certificates"
      actions={
        <DialogButton label="Add client" primary>
          <ClientDialog />
        </DialogButton>
      }
    >
      <ResourceTable
        from={{ ...certificates, value: certificates.value?.slice().sort((a, b) => a.name.localeCompare(b.name)) }}
        empty={["No trusted certificates", "Add a client to use the API remotely."]}
        columns={[
          [
            "Name",
            (one) => (
              <>
                <strong>{one.name}</strong>
                <small>{shortName(one.fingerprint)}</small>
              </>
            ),
          ],
          ["Type", (one) => one.type],
          ["Access", grantOf],
        ]}
        actions={({ name, type, fingerprint }) =>
          type !== "server" && (
            <>
              <EditButton<UpdateCertificateRequest>
                what={`certificate ${name}`}
                url={urlOf(fingerprint)}
                entity=""
                values={{ name: NAME_FIELD }}
                fields={["name", "description", "type", "restricted", "projects"]}
              />
              <DeleteButton label="Remove" what={`certificate ${name}`} url={urlOf(fingerprint)} />
            </>
          )
        }
      />
    </Card>
  );
}

/** A trust token has its request, and a join token the member's name. Other tokens serve downloads. */
function Tokens(): JSX.Element {
  type Request = { name: string; restricted?: boolean; projects?: string[] };
  type Token = Operation & { metadata: { request?: Request; serverName?: string; expiresAt?: string } | null };
  const url = apiUrl("/operations", { recursion: 1 });
  const { value, error } = useResource<{ running?: Token[] }>(url, /^(certificate|cluster)-/);
  const nameOf = ({ metadata }: Token): string | undefined => metadata?.request?.name ?? metadata?.serverName;
  const tokens = value && (value.running ?? []).filter((one) => one.class === "token" && nameOf(one) !== undefined);
  return (
    <Card title="Unused tokens">
      <ResourceTable
        from={{ value: tokens, error }}
        empty={["No tokens", "Tokens for new clients and members are listed until they are used."]}
        columns={[
          ["Name", nameOf],
          ["For", (token) => (token.metadata?.serverName ? "a member" : "a client")],
          ["Access", (token) => token.metadata?.request && grantOf(token.metadata.request)],
          ["Created", (token) => formatTime(token.created_at)],
          ["Expires", (token) => formatTime(token.metadata?.expiresAt)],
        ]}
        actions={(token) => (
          <DeleteButton
            label="Revoke"
            what={`the token for ${nameOf(token)}`}
            url={apiUrl(segments`/operations/${token.id}`)}
          />
        )}
      />
    </Card>
  );
}

function LifetimeButton(): JSX.Element {
  const KEY = "core.login_expiry";
  const { value: about } = useResource<{ config?: Config }>(apiUrl(""), /^config-updated/);
  return (
    <AskButton
      label="Lifetime"
      title="How long a login lasts"
      button="Save"
      disabled={!about}
      text="A longer lifetime applies to new logins. A shorter one also applies to existing ones, including yours."
      fields={{
        lifetime: {
          label: "Lifetime of a login",
          hint: "From 1H to 1y, such as 8H, 30d or 2w. The login of an OIDC account lasts a day at most.",
          initial: about?.config?.[KEY] ?? "",
          placeholder: "1d",
          names: [KEY],
        },
      }}
      command={({ lifetime }) => command`config set ${`${KEY}=${lifetime}`}`}
      submit={({ lifetime }) =>
        change<UpdateServerRequest>("PATCH", apiUrl(""), { config: { [KEY]: lifetime.trim() } })
      }
    />
  );
}

export function AccessScreen(): JSX.Element {
  const logins = useResource<Login[]>(apiUrl("/auth/logins", { recursion: 1 }), /^(login|certificate)-/);
  return (
    <Page title="Access">
      {viewsServer() && <Certificates />}
      {isAdministrator() && <Tokens />}
      <Card title="Browser logins" actions={isAdministrator() && <LifetimeButton />}>
        <ResourceTable
          from={logins}
          empty={["No logins", "“covey ui” prints a link that creates one."]}
          columns={[
            [
              "Owner",
              (login) => (
                <>
                  {login.owner_name || shortName(login.owner)} {login.current && <Tags names={["you"]} />}
                </>
              ),
            ],
            ["Status", (login) => <Status text={login.status} />],
            ["Browser address", (login) => login.address],
            ["Expires", (login) => formatTime(login.expires_at)],
          ]}
          actions={({ id }) => (
            <Writable value={true}>
              <DeleteButton label="Revoke" what="this login" url={apiUrl(segments`/auth/logins/${id}`)} />
            </Writable>
          )}
        />
      </Card>
    </Page>
  );
}
