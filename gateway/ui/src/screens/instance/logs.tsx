/** The log files of an instance, and the output of its console. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";

import { Card, Empty, Loaded, Notice } from "../../components/basics";
import { messageOf, request } from "../../data/api";
import { formatBytes } from "../../data/format";
import { instanceUrl } from "../../data/instances";
import { type Resource, useResource } from "../../data/resource";
import { useLatest } from "../../data/store";
import type { Instance } from "../../data/types";

const SHOWN_BYTES_MAX = 1 << 20;
// eslint-disable-next-line no-control-regex -- terminals' escape sequences begin with a control character
const ESCAPE_SEQUENCE = /\x1b\[[0-9;?]*[A-Za-z]/g;

/** Every read is an event and a record in the audit log, so logs are not polled. */
function useLog(url: string, attempt: number): Resource<{ text: string; cut: boolean }> {
  const [log, setLog] = useState<ReturnType<typeof useLog> & { url: string }>();
  const load = useLatest(async (): Promise<void> => {
    try {
      const whole = await (await request(url)).blob();
      const text = (await whole.slice(-SHOWN_BYTES_MAX).text()).replace(ESCAPE_SEQUENCE, "");
      setLog({ url, value: { text, cut: whole.size > SHOWN_BYTES_MAX }, error: "" });
    } catch (error) {
      setLog({ url, error: messageOf(error) });
    }
  });
  useEffect(() => void load(), [url, attempt, load]);
  return log?.url === url ? log : { error: "" };
}

export function Logs({ instance }: { instance: Instance }): JSX.Element {
  const [file, setFile] = useState("");
  const listing = useResource<string[]>(instanceUrl(instance, "/logs"), /^instance-/);
  const files = listing.value?.map((url) => url.replace(/^.*\/|\?.*/g, "")) ?? [];
  const url = instanceUrl(instance, file ? `/logs/${file}` : "/console");
  const [attempt, setAttempt] = useState(0);
  const log = useLog(url, attempt);
  return (
    <Card
      title="Logs"
      actions={
        <>
          <select aria-label="Log" value={file} onInput={(event) => setFile(event.currentTarget.value)}>
            <option value="">Console output</option>
            {files.map((name) => (
              <option key={name}>{name}</option>
            ))}
          </select>
          <button onClick={() => setAttempt(attempt + 1)}>Refresh</button>
          <a class="button" download={file || "console.log"} href={url}>
            Download
          </a>
        </>
      }
    >
      {log.value?.cut && <Notice tone="warn">These are the last {formatBytes(SHOWN_BYTES_MAX)}.</Notice>}
      <Loaded from={log}>
        {({ text }) => (text ? <pre class="log">{text}</pre> : <Empty title="This log is empty" />)}
      </Loaded>
    </Card>
  );
}
