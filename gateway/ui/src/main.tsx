/** The entry point: login, the frame around all screens, and routing. */
import { type JSX, render } from "preact";
import { useEffect, useLayoutEffect, useState } from "preact/hooks";

import { Empty, Notice, Page } from "./components/basics";
import { DialogHost, ask } from "./components/dialog";
import { Action, Toasts } from "./components/feedback";
import { Guard } from "./components/guard";
import { ActionButtons } from "./components/refusal";
import { SharedObjects } from "./components/shared_objects";
import { Writable } from "./components/writable";
import { apiUrl } from "./data/api";
import { followEvents } from "./data/events";
import { shortName } from "./data/format";
import { followInstances } from "./data/instances";
import { manualUrl, screenManualUrl } from "./data/manual";
import { useResource } from "./data/resource";
import { administers, operates, permissions, viewsServer } from "./data/roles";
import { interruptedLink, link, route } from "./data/route";
import {
  identity,
  isAdministrator,
  logOut,
  loginDelay,
  loginError,
  selectedProject,
  server,
  startDelay,
  startSession,
  statusLink,
  useProject,
  watchCluster,
  watchPermissions,
} from "./data/session";
import { StatusProvider, useOutage } from "./data/status";
import { useStore } from "./data/store";
import type { Identity, Project } from "./data/types";
import { forgetEdits } from "./data/unsaved";
import { AccessScreen } from "./screens/access";
import { ActivityScreen, OperationsBar } from "./screens/activity";
import { AlertsScreen } from "./screens/alerts";
import { AuditScreen } from "./screens/audit";
import { BackupsScreen } from "./screens/backups";
import { Banner } from "./screens/banner";
import { ClusterScreen } from "./screens/cluster/cluster";
import { ImagesScreen } from "./screens/images";
import { InstanceScreen } from "./screens/instance/instance";
import { InstancesScreen } from "./screens/instances";
import { LaunchScreen } from "./screens/launch/launch";
import { NetworksScreen } from "./screens/network/networks";
import { OutageScreen } from "./screens/overview/outage";
import { OverviewScreen } from "./screens/overview/overview";
import { ProfilesScreen } from "./screens/profiles";
import { ProjectsScreen } from "./screens/projects";
import { Remedies } from "./screens/remedies/remedies";
import { RolesScreen } from "./screens/roles";
import { SettingsScreen } from "./screens/settings";
import { StorageScreen } from "./screens/storage/storage";
import { WarningsScreen } from "./screens/warnings";
import "./style.css";

interface Section {
  /** In lower case, it is also the first segment of the route. */
  title: string;
  /** An SVG path on a 24 × 24 grid. Sections without one are not in the navigation. */
  icon?: string;
  /** The title of the section that the navigation highlights instead. */
  parent?: string;
  /** Whether the user's roles allow the section; by default they do. */
  allowed?: () => boolean;
  /** Whether the user may change what it shows, given the selected project; by default, only administrators may. */
  writable?: (project: string) => boolean;
  screen: (path: string[]) => JSX.Element;
}

const SECTIONS: Section[] = [
  {
    title: "Overview",
    icon: "M4 4h7v9H4zM13 4h7v5h-7zM13 11h7v9h-7zM4 15h7v5H4z",
    allowed: viewsServer,
    screen: () => <OverviewScreen />,
  },
  {
    title: "Instances",
    icon: "M12 3l8 4.5v9L12 21l-8-4.5v-9zM4 7.5l8 4.5 8-4.5M12 12v9",
    writable: () => operates(selectedProject.value),
    screen: ([project, name, ...path]) =>
      project && name ? <InstanceScreen project={project} name={name} path={path} /> : <InstancesScreen />,
  },
  { title: "Launch", parent: "Instances", allowed: operates, writable: () => true, screen: () => <LaunchScreen /> },
  {
    title: "Cluster",
    icon: "M4 4h16v6H4zM4 14h16v6H4zM8 7h1M8 17h1",
    screen: ([tab = "members", member]) => <ClusterScreen tab={tab} member={member} />,
  },
  { title: "Warnings", icon: "M12 4l9 16H3zM12 10v5M12 17v1", allowed: viewsServer, screen: () => <WarningsScreen /> },
  {
    title: "Alerts",
    icon: "M4 17h16l-2-3v-4a6 6 0 00-12 0v4zM10 20h4",
    allowed: viewsServer,
    screen: () => <AlertsScreen />,
  },
  {
    title: "Activity",
    icon: "M3 12h4l3-7 4 14 3-7h4",
    writable: () => true,
    screen: ([tab = "events"]) => <ActivityScreen tab={tab} />,
  },
  {
    title: "Audit",
    icon: "M6 3h12v18H6zM9 8h6M9 12h6M9 16h4",
    allowed: isAdministrator,
    screen: () => <AuditScreen />,
  },
  {
    title: "Images",
    icon: "M12 4l9 5-9 5-9-5zM3 14l9 5 9-5",
    writable: operates,
    screen: () => (
      <SharedObjects kind="images">
        <ImagesScreen />
      </SharedObjects>
    ),
  },
  {
    title: "Profiles",
    icon: "M6 3h9l4 4v14H6zM10 12h5M10 16h5",
    writable: operates,
    screen: () => (
      <SharedObjects kind="profiles">
        <ProfilesScreen />
      </SharedObjects>
    ),
  },
  {
    title: "Storage",
    icon: "M5 6c0-4 14-4 14 0s-14 4-14 0v12c0 4 14 4 14 0V6M5 12c0 4 14 4 14 0",
    writable: operates,
    screen: (path) => <StorageScreen path={path} />,
  },
  {
    title: "Backups",
    icon: "M3 5h18v4H3zM5 9v11h14V9M10 13h4",
    allowed: viewsServer,
    screen: ([tab = "targets"]) => <BackupsScreen tab={tab} />,
  },
  {
    title: "Networks",
    icon: "M9 3h6v5H9zM3 16h6v5H3zM15 16h6v5h-6zM12 8v4M6 16v-4h12v4",
    screen: (path) => <NetworksScreen path={path} />,
  },
  { title: "Projects", icon: "M3 6h7l2 2h9v11H3z", screen: () => <ProjectsScreen /> },
  { title: "Access", icon: "M5 11h14v9H5zM8 11V8a4 4 0 018 0v3", screen: () => <AccessScreen /> },
  {
    title: "Roles",
    icon: "M6 8a3 3 0 106 0 3 3 0 10-6 0M3 20c0-8 12-8 12 0M15 5a3 3 0 010 6M17 14c3 1 4 3 4 6",
    allowed: () => viewsServer() || administers(),
    screen: ([tab = "groups"]) => <RolesScreen tab={tab} />,
  },
  {
    title: "Settings",
    icon: "M4 7h16M4 17h16M9 4v6M15 14v6",
    allowed: viewsServer,
    screen: ([member]) => <SettingsScreen member={member} />,
  },
];

function ThemeChoice(): JSX.Element {
  const [theme, setTheme] = useState(localStorage.getItem("theme") ?? "");
  useEffect(() => {
    document.documentElement.dataset.theme = theme;
    localStorage.setItem("theme", theme);
  }, [theme]);
  return (
    <select aria-label="Theme" value={theme} onInput={(event) => setTheme(event.currentTarget.value)}>
      <option value="">System theme</option>
      <option value="light">Light</option>
      <option value="dark">Dark</option>
    </select>
  );
}

function ProjectChoice(): JSX.Element {
  const projects = useResource<Project[]>(apiUrl("/projects", { recursion: 1 }), /^project-/).value ?? [];
  return (
    <select
      aria-label="Project"
      value={useStore(selectedProject)}
      onInput={(event) => selectedProject.set(event.currentTarget.value)}
    >
      <option value="">All projects</option>
      {projects.map(({ name }) => (
        <option key={name} value={name}>
          {name}
        </option>
      ))}
    </select>
  );
}

function Frame({ user }: { user: Identity }): JSX.Element {
  const [first, ...path] = useStore(route);
  // The instances are loaded once the event stream is open, so that must not wait for the first paint.
  useLayoutEffect(() => {
    const stops = [followInstances(), followEvents(), watchCluster()];
    return () => stops.forEach((stop) => stop());
  }, []);
  const project = useProject();
  const sections = SECTIONS.filter((section) => section.allowed?.() ?? true);
  const current = first ? sections.find(({ title }) => title.toLowerCase() === first) : sections[0];
  const hasOutage = useOutage() !== "";
  const isOutdated = hasOutage && current?.title !== "Overview";
  const serverName = server.value?.environment?.server_name;
  return (
    <div class="frame">
      <button type="button" class="skip" onClick={() => document.querySelector("main")?.focus()}>
        Skip to the content
      </button>
      <aside>
        <a class="brand" href={link()}>
          <img src="/ui/icon.svg" alt="" />
          covey
        </a>
        <Guard what="The choice of projects">
          <ProjectChoice />
        </Guard>
        <nav aria-label="Main">
          {sections.map(
            (section) =>
              section.icon && (
                <a
                  key={section.title}
                  href={link(section.title.toLowerCase())}
                  aria-current={section.title === (current?.parent ?? current?.title) ? "page" : undefined}
                >
                  <svg viewBox="0 0 24 24" aria-hidden="true">
                    <path d={section.icon} />
                  </svg>
                  {section.title}
                </a>
              ),
          )}
          <a href={screenManualUrl([current?.title.toLowerCase() ?? "", ...path])} target="_blank">
            <svg viewBox="0 0 24 24" aria-hidden="true">
              <path d="M3 12a9 9 0 1018 0 9 9 0 10-18 0M9.5 9.5a2.5 2.5 0 114 2c-1 .7-1.5 1.2-1.5 2.5M12 16v1" />
            </svg>
            Help
          </a>
        </nav>
        <div class="account">
          <small>
            {shortName(user.name)} on {serverName}
          </small>
          <ThemeChoice />
          {user.login && <Action run={logOut}>Log out</Action>}
        </div>
      </aside>
      <main tabIndex={0} class={isOutdated ? "outdated" : undefined}>
        <Guard what="The state of the cluster">
          <Banner screen={current?.title ?? ""} />
        </Guard>
        {current ? (
          <Guard what="This screen">
            <Writable value={(current.writable ?? isAdministrator)(project)}>{current.screen(path)}</Writable>
          </Guard>
        ) : (
          <Page title="Not found">
            <Empty title="This page does not exist">Choose one from the menu.</Empty>
          </Page>
        )}
      </main>
      <Guard what="The bar of operations">{!hasOutage && <OperationsBar />}</Guard>
      <ActionButtons.Provider value={Remedies}>
        <DialogHost />
      </ActionButtons.Provider>
      <Toasts />
    </div>
  );
}

function LoginScreen(): JSX.Element {
  const error = useStore(loginError);
  const hasProvider = useStore(identity)?.oidc;
  // A cookie whose login has ended would hide a trusted client certificate.
  return (
    <main class="login card">
      <h1 class="brand">
        <img src="/ui/icon.svg" alt="" />
        Log in to covey
      </h1>
      {error && <Notice>{error}</Notice>}
      {hasProvider && (
        <div class="actions">
          <a class="button primary" href="/oidc/login">
            Log in with your account
          </a>
        </div>
      )}
      <p>
        {hasProvider ? "Or run" : "Run"} this command on a member, or on a client that the cluster trusts, and open the
        link that it prints.
      </p>
      <code class="command">covey ui</code>
      <p class="muted">
        A trusted client certificate in this browser also works.{" "}
        <a href={manualUrl("guide/web-ui.md#log-in")} target="_blank">
          Help
        </a>
      </p>
      <div class="actions">
        <Action run={logOut}>Use my certificate</Action>
      </div>
      <Toasts />
    </main>
  );
}

function NoRoleScreen({ user }: { user: Identity }): JSX.Element {
  return (
    <main class="login card">
      <h1>No access yet</h1>
      <p>
        You are logged in as {user.name}, but you are in no group that has a role. Ask an administrator for one. This
        page continues when you have it.
      </p>
      <div class="actions">{user.login && <Action run={logOut}>Log out</Action>}</div>
      <Toasts />
    </main>
  );
}

function Session({ user }: { user: Identity }): JSX.Element {
  const granted = useStore(permissions);
  useEffect(() => watchPermissions(), []);
  // With other roles, all lists and the event stream start again.
  return granted.length > 0 ? (
    <StatusProvider key={JSON.stringify(granted)}>
      <Frame user={user} />
    </StatusProvider>
  ) : (
    <NoRoleScreen user={user} />
  );
}

function App(): JSX.Element | null {
  const user = useStore(identity);
  const delay = useStore(loginDelay);
  const starting = useStore(startDelay);
  const secret = useStore(statusLink);
  if (user ? !user.trusted && secret : starting) {
    return <OutageScreen secret={secret} />;
  }
  if (!user) {
    return delay ? (
      <main class="login card">
        <h1>Logging in…</h1>
        <Notice tone="warn">{delay}. This page keeps trying.</Notice>
      </main>
    ) : null;
  }
  return user.trusted ? <Session user={user} /> : <LoginScreen />;
}

interruptedLink.subscribe((hash) => {
  // An open dialog holds the edit itself, and would be replaced by the question.
  if (!document.querySelector("dialog")) {
    ask({
      title: "Discard your changes?",
      text: "They are not saved.",
      button: "Discard",
      danger: true,
      submit: () => {
        forgetEdits();
        location.hash = hash;
        return Promise.resolve();
      },
    });
  }
});
document.documentElement.dataset.theme = localStorage.getItem("theme") ?? "";
render(<App />, document.body);
void startSession();
