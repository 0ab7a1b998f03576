/** Trusted certificates and browser logins. */
import type { JSX } from "preact";

import { Card, Page, ResourceTable, Status, Tags } from "../components/basics";
import { NAME_FIELD } from "../components/collection";
import { AskButton, DeleteButton, showToken } from "../components/dialog";
import { EditButton } from "../components/editor";
import { Writable } from "../components/writable";
import { apiUrl, post, segments } from "../data/api";
import { encodeToken, formatTime, shortName } from "../data/format";
import { useResource } from "../data/resource";
import { viewsServer } from "../data/roles";
import type { Operation } from "../data/types";

interface Certificate {
  name: string;
  type: string;
  fingerprint: string;
  restricted: boolean;
  projects: string[];
}

interface Login {
  id: string;
  owner: string;
  owner_name: string;
  status: string;
  address: string;
  expires_at: string;
  current: boolean;
}

async function createToken({ name, projects: text }: Record<"name" | "projects", string>): Promise<void> {
  const projects = text
    .split(",")
    .map((project) => project.trim())
    .filter(Boolean);
  const operation = await post<Operation>(apiUrl("/certificates"), {
    type: "client",
    token: true,
    name,
    projects,
    restricted: projects.length > 0,
  });
  showToken(
    `Trust token for ${name}`,
    "On the client, run “covey remote add NAME TOKEN”. The token works once.",
    encodeToken("client_name", name, operation.metadata),
  );
}

function Certificates(): JSX.Element {
  const certificates = useResource<Certificate[]>(apiUrl("/certificates", { recursion: 1 }), /^certificate-/);
  const urlOf = (fingerprint: string): string => apiUrl(segments`/certificates/${fingerprint}`);
  return (
    <Card
      title="Trusted certificates"
      actions={
        <AskButton
          label="Add client"
          title="Create a trust token"
          button="Create token"
          primary
          submit={createToken}
          fields={{
            name: NAME_FIELD,
            projects: { label: "Projects", hint: "Comma-separated. Empty gives full administrator access." },
          }}
        />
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
          ["Access", (one) => (one.restricted ? <Tags names={one.projects} /> : "all projects")],
        ]}
        actions={({ name, type, fingerprint }) =>
          type !== "server" && (
            <>
              <EditButton
                what={`certificate ${name}`}
                url={urlOf(fingerprint)}
                entity=""
                fields={["name", "type", "restricted", "projects"]}
              />
              <DeleteButton label="Remove" what={`certificate ${name}`} url={urlOf(fingerprint)} />
            </>
          )
        }
      />
    </Card>
  );
}

export function AccessScreen(): JSX.Element {
  const logins = useResource<Login[]>(apiUrl("/auth/logins", { recursion: 1 }), /^(login|certificate)-/);
  return (
    <Page title="Access">
      {viewsServer() && <Certificates />}
      <Card title="Browser logins">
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
