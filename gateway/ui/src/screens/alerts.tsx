/** The receivers of alerts. They are keys of the server, which has the rules. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Card, Notice, Page, ResourceTable } from "../components/basics";
import { NAME_FIELD } from "../components/collection";
import { AskButton, Dialog, Field, type FieldSpec, openDialog } from "../components/dialog";
import { Action, notify } from "../components/feedback";
import { useWritable } from "../components/writable";
import { apiUrl, change, get, post, segments } from "../data/api";
import { useResource } from "../data/resource";
import { HIDDEN } from "../data/secrets";
import type { AlertReceiver as Receiver, AlertTest, Config, UpdateServerRequest } from "../data/types";

const POLL_MS = 5000;
const RECEIVERS = apiUrl("/alert-receivers", { recursion: 1 });

const SEVERITIES: [string, string][] = [
  ["low", "All"],
  ["moderate", "Moderate and high"],
  ["high", "Only high"],
];
const SEVERITY: FieldSpec = { label: "Severities", choices: SEVERITIES, initial: "low" };
const LOGIN: Record<string, FieldSpec> = {
  username: { label: "User name" },
  password: { label: "Password", secret: true },
};
const AUTHORITY: FieldSpec = { label: "Private certificate authority", hint: "In PEM.", multiline: true };

interface ReceiverType {
  label: string;
  fields: Record<string, FieldSpec>;
  more: Record<string, FieldSpec>;
}

function urlType(label: string, hint: string, fields: Record<string, FieldSpec>): ReceiverType {
  return {
    label,
    fields: { url: { label: "URL", hint, required: true, secret: true }, ...fields },
    more: { token: { label: "Bearer token", secret: true }, ...LOGIN, ca_cert: AUTHORITY },
  };
}

const EMAIL: ReceiverType = {
  label: "E-mail",
  fields: {
    to: { label: "Recipients", hint: "Addresses, separated by commas.", required: true },
    from: { label: "Sender's address", required: true },
    server: { label: "SMTP server", hint: "HOST or HOST:PORT. The usual port is 587.", required: true },
    ...LOGIN,
    severity: SEVERITY,
  },
  more: {
    security: {
      label: "Encryption",
      choices: [
        ["", "TLS on port 465, otherwise STARTTLS"],
        ["starttls", "STARTTLS"],
        ["tls", "TLS"],
        ["none", "None"],
      ],
    },
    ca_cert: AUTHORITY,
  },
};
const TYPES: Record<string, ReceiverType> = {
  email: EMAIL,
  slack: urlType("Slack or compatible", "That of an incoming webhook.", { severity: SEVERITY }),
  ntfy: urlType("ntfy", "That of the server, followed by the topic.", { severity: SEVERITY }),
  webhook: urlType("Webhook", "It gets each message as JSON.", { severity: SEVERITY }),
  heartbeat: urlType("Heartbeat", "That of a monitor elsewhere, which alerts you when the requests stop.", {
    interval: { label: "Seconds between requests", hint: "Empty means 60.", digits: true },
  }),
};

function store(name: string, values: [key: string, value: string][]): Promise<unknown> {
  const config = Object.fromEntries(values.map(([key, value]) => [`alerts.receiver.${name}.${key}`, value]));
  return change<UpdateServerRequest>("PATCH", apiUrl(""), { config });
}

function ReceiverDialog({ receiver }: { receiver?: Receiver }): JSX.Element {
  const stored = receiver?.config ?? {};
  const [name, setName] = useState(receiver?.name ?? "");
  const [type, setType] = useState(receiver?.type ?? "email");
  const [changes, setChanges] = useState<Config>({});
  const { fields, more } = TYPES[type] ?? EMAIL;
  // A stored secret appears as its placeholder, so that emptying the field removes it.
  const field = ([key, spec]: [string, FieldSpec]): JSX.Element => (
    <Field
      key={key}
      {...spec}
      names={[`.${key}`]}
      value={changes[key] ?? stored[key] ?? spec.initial ?? ""}
      onChange={(value) => setChanges({ ...changes, [key]: value })}
    />
  );
  const submit = async (): Promise<void> => {
    if (!receiver && (await get<Receiver[]>(RECEIVERS)).some((other) => other.name === name)) {
      throw new Error("A receiver with this name already exists");
    }
    const values = Object.entries(changes).filter(([key, value]) => key in { ...fields, ...more } && value !== HIDDEN);
    const damaged = values.find(([key, value]) => stored[key] === HIDDEN && value.includes(HIDDEN));
    if (damaged) {
      throw new Error(`Replace the whole value of alerts.receiver.${name}.${damaged[0]}`);
    }
    await store(name, [["type", type], ...values]);
    notify(`The receiver ${name} was saved. Send a test to try it.`);
  };
  return (
    <Dialog
      title={receiver ? `Edit the receiver ${name}` : "Add a receiver"}
      button={receiver ? "Save" : "Add"}
      unsaved={Object.keys(changes).length > 0}
      submit={submit}
    >
      {!receiver && (
        <>
          <Field {...NAME_FIELD} names={["name"]} value={name} onChange={setName} />
          <Field
            label="Type"
            choices={Object.entries(TYPES).map(([id, { label }]): [string, string] => [id, label])}
            value={type}
            onChange={setType}
          />
        </>
      )}
      {Object.entries(fields).map(field)}
      <details>
        <summary>More options</summary>
        <div class="key-form">{Object.entries(more).map(field)}</div>
      </details>
    </Dialog>
  );
}

export async function sendTest(name: string): Promise<void> {
  const { sender } = await post<AlertTest>(apiUrl(segments`/alert-receivers/${name}/test`));
  notify(`The receiver ${name} has accepted a test from ${sender}.`);
}

function ReceiverButtons({ receiver }: { receiver: Receiver }): JSX.Element | null {
  const { name, config } = receiver;
  const emptied = Object.keys(config).map((key): [string, string] => [key, ""]);
  return useWritable() ? (
    <>
      <Action run={() => sendTest(name)}>Send a test</Action>
      <button onClick={() => openDialog(<ReceiverDialog receiver={receiver} />)}>Edit</button>
      <AskButton
        label="Remove"
        title={`Remove the receiver ${name}?`}
        text="Its queued messages are not sent."
        danger
        submit={() => store(name, emptied)}
      />
    </>
  ) : null;
}

export function AlertsScreen(): JSX.Element {
  const receivers = useResource<Receiver[]>(RECEIVERS, /^config-/, POLL_MS);
  const addButton = useWritable() && (
    <button class="primary" onClick={() => openDialog(<ReceiverDialog />)}>
      Add receiver
    </button>
  );
  return (
    <Page title="Alerts" actions={addButton}>
      <Card title="Receivers">
        <ResourceTable
          from={receivers}
          empty={["No receivers", "Add one to learn of problems by e-mail, in a chat or on your phone."]}
          columns={[
            ["Name", ({ name }) => name],
            ["Type", ({ type }) => TYPES[type]?.label ?? type],
            ["Destination", ({ destination }) => destination],
            ["Severities", ({ severity }) => SEVERITIES.find(([id]) => id === severity)?.[1] ?? "–"],
            ["Queued", ({ queued }) => queued],
            ["Problem", ({ problem }) => (problem ? <Notice>{problem}</Notice> : "–")],
          ]}
          actions={(receiver) => <ReceiverButtons receiver={receiver} />}
        />
      </Card>
    </Page>
  );
}
