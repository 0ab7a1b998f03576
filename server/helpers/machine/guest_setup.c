/* Prepares the guest whenever its agent connects, and keeps what it must have: shares and the guest API's socket. The
 * guest's boot waits for this, and so do commands. A step that fails is recorded for the daemon's health check. */
#include "guest.h"
#include "proto/core/passing.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    SETUP_MS_MAX = 5 * 60 * 1000,
    REBOOT_MS_MAX = 2 * 60 * 1000, /* after that, a guest that has announced a reboot continues without one */
};
#define FAULT_AGENT "agent"

static struct {
    const struct supervisor *supervisor;
    json_t *nics;
    json_t *shares; /* those that must be mounted, by device */
    json_t *faults;
    bool shows_socket;
    bool start_files_written; /* in this boot */
    bool once_files_written;
    bool up, done;
    bool outdated; /* the shares have changed since `call` began */
    struct guest_call *call;
    uv_timer_t reboot;
} setup;

/* A request of the daemon that waits for the agent. */
struct change {
    struct request *request;
    struct guest_call *call;
};

static char *run_file(const char *name)
{
    return xasprintf("%s/%s", setup.supervisor->directory, name);
}

/* ---- faults ---- */

static void store_faults(void)
{
    struct error err = ERROR_INIT;
    char *path = run_file(GUEST_FAULTS_FILE), *text = json_dumps(setup.faults, JSON_COMPACT);
    if (json_object_size(setup.faults) == 0) {
        unlink(path);
    } else if (file_write_passing(path, text, strlen(text), 0600, &err) != STATUS_OK) {
        log_warn("machine.agent", "error=\"%s\"", err.text);
    }
    free(text);
    free(path);
}

/* Only the names of steps that were requested are taken from the answer. Returns whether the step has failed. */
static bool record_step(const json_t *answer, const char *name)
{
    const json_t *fault = json_object_get(json_object_get(answer, "faults"), name);
    if (fault != NULL) {
        json_object_set_new(setup.faults, name, guest_reports__text(fault));
    } else {
        json_object_del(setup.faults, name);
    }
    return fault != NULL;
}

static void record_share(const json_t *answer, const char *device)
{
    char *name = xasprintf(FAULT_DEVICE "%s", device);
    record_step(answer, name);
    free(name);
}

/* ---- templates ---- */

static json_t *read_templates(void)
{
    char *path = run_file(GUEST_TEMPLATES_FILE);
    json_t *templates = json_load_file(path, 0, NULL); /* an image without templates has no file */
    free(path);
    return templates;
}

static json_t *due_templates(void)
{
    json_t *templates = setup.start_files_written ? NULL : read_templates(), *due = json_array();
    const json_t *files = json_object_get(templates, "files");
    for (size_t i = 0; i < json_array_size(files); i++) {
        json_t *file = json_array_get(files, i);
        if (!setup.once_files_written || !json_is_true(json_object_get(file, "once"))) {
            json_array_append(due, file);
        }
    }
    json_decref(templates);
    return due;
}

static void forget_triggers(void)
{
    json_t *templates = read_templates();
    const char *pending = helper__text(templates, "pending");
    const int file = pending[0] != '\0' ? open(pending, O_WRONLY | O_TRUNC | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC) : -1;
    if (pending[0] != '\0' && (file < 0 || fsync(file) < 0)) { /* the next start writes the files again */
        log_warn("machine.templates", "errno=%d", errno);
    }
    if (file >= 0) {
        close(file);
    }
    json_decref(templates);
}

static void record_templates(const json_t *answer)
{
    if (setup.start_files_written) {
        return;
    }
    setup.start_files_written = true;
    if (!record_step(answer, FAULT_TEMPLATES) && !setup.once_files_written) {
        setup.once_files_written = true;
        forget_triggers();
    }
}

/* ---- a session ---- */

static void ignore_answer(void *ud, const json_t *answer, const struct error *err)
{
}

static const char *socket_service(void)
{
    return setup.shows_socket ? SERVICE_SHOW_SOCKET : SERVICE_HIDE_SOCKET;
}

/* The agent handles calls in order. These fail only if it does not read them. */
static void complete_setup(void)
{
    guest_call__start(socket_service(), NULL, GUEST_CHANGE_MS_MAX, ignore_answer, NULL, ERROR_IGNORED);
    guest_call__start(SERVICE_READY, NULL, GUEST_CHANGE_MS_MAX, ignore_answer, NULL, ERROR_IGNORED);
    setup.done = true;
    guest_clock__follow_agents();
    guest_usage__follow_agent(true);
}

static void begin_setup(void);

static void on_no_reboot(uv_timer_t *timer)
{
    begin_setup();
}

static void on_setup(void *ud, const json_t *answer, const struct error *err)
{
    setup.call = NULL;
    if (answer == NULL) {
        json_object_set_new(setup.faults, FAULT_AGENT, json_string(err->text));
        store_faults();
        complete_setup();
        return;
    }
    const char *device = NULL;
    const json_t *share = NULL;
    json_object_del(setup.faults, FAULT_AGENT);
    record_templates(answer);
    record_step(answer, FAULT_NICS);
    json_object_foreach(setup.shares, device, share)
    {
        record_share(answer, device);
    }
    store_faults();
    if (json_is_true(json_object_get(answer, "reboots"))) {
        uv_timer_start(&setup.reboot, on_no_reboot, REBOOT_MS_MAX, 0);
    } else if (setup.outdated) {
        begin_setup();
    } else {
        complete_setup();
    }
}

/* Shorter paths come first, so that no share hides one inside it. */
static json_t *list_shares(void)
{
    json_t *list = json_array(), *share = NULL;
    const char *device = NULL;
    json_object_foreach(setup.shares, device, share)
    {
        size_t at = json_array_size(list);
        while (at > 0 &&
               strlen(helper__text(json_array_get(list, at - 1), "path")) > strlen(helper__text(share, "path"))) {
            at--;
        }
        json_array_insert(list, at, share);
    }
    return list;
}

static void begin_setup(void)
{
    struct error err = ERROR_INIT;
    json_t *request =
        json_pack("{s:o, s:O*, s:o}", "templates", due_templates(), "nics", setup.nics, "mount", list_shares());
    setup.outdated = false;
    setup.call = guest_call__start(SERVICE_SETUP, request, SETUP_MS_MAX, on_setup, NULL, &err);
    if (setup.call == NULL) {
        on_setup(NULL, NULL, &err);
    }
}

void guest_setup__follow_session(bool up)
{
    setup.up = up;
    setup.done = false;
    guest_call__cancel(&setup.call);
    uv_timer_stop(&setup.reboot);
    guest_usage__follow_agent(false);
    if (up) {
        begin_setup();
    }
}

void guest_setup__follow_reset(void)
{
    setup.start_files_written = false;
}

bool guest_setup__is_done(void)
{
    return setup.done;
}

bool guest_setup__has_booted(void)
{
    return setup.start_files_written;
}

bool guest_setup__shows_socket(void)
{
    return setup.shows_socket;
}

void guest_setup__init(struct supervisor *supervisor)
{
    const json_t *guest = json_object_get(supervisor->description, "guest"), *mount = json_object_get(guest, "mount");
    setup.supervisor = supervisor;
    setup.nics = json_object_get(guest, "nics");
    setup.shows_socket = json_is_true(json_object_get(guest, "socket"));
    setup.start_files_written =
        json_is_true(json_object_get(json_object_get(supervisor->description, "arrival"), "booted"));
    setup.shares = json_object();
    setup.faults = json_object();
    for (size_t i = 0; i < json_array_size(mount); i++) {
        json_object_set(setup.shares, helper__text(json_array_get(mount, i), "device"), json_array_get(mount, i));
    }
    uv_timer_init(supervisor->loop, &setup.reboot);
    store_faults(); /* removes those of the last run */
}

/* ---- changes while the machine runs ---- */

static void cancel_change(struct request *request)
{
    struct change *change = request->ud;
    guest_call__cancel(&change->call);
    free(change);
}

static void begin_change(struct request *request, const char *service, json_t *message, guest_call_done *done)
{
    struct error err = ERROR_INIT;
    struct change *change = xmalloc(sizeof *change);
    change->request = request;
    request->ud = change;
    request->cancelled = cancel_change;
    change->call = guest_call__start(service, message, GUEST_CHANGE_MS_MAX, done, change, &err);
    if (change->call == NULL) {
        done(change, NULL, &err);
    }
}

static bool is_attach(const struct request *request)
{
    return json_is_true(json_object_get(request->in.body, "attach"));
}

static void commit_mount(struct request *request)
{
    json_t *share = json_object_get(request->in.body, "share");
    const char *device = helper__text(share, "device");
    if (is_attach(request)) {
        json_object_set(setup.shares, device, share);
    } else {
        json_object_del(setup.shares, device);
    }
    setup.outdated = true;
    record_share(NULL, device);
    store_faults();
    request_answer(request, NULL);
}

/* A guest cannot keep a share by refusing to unmount it. If the agent has gone, the next one gets the change. */
static void on_mount(void *ud, const json_t *answer, const struct error *err)
{
    struct request *request = ((struct change *)ud)->request;
    struct error failure = *err;
    free(ud);
    char *name = xasprintf(FAULT_DEVICE "%s", helper__text(json_object_get(request->in.body, "share"), "device"));
    const json_t *fault = json_object_get(json_object_get(answer, "faults"), name);
    free(name);
    if (fault != NULL) {
        json_t *text = guest_reports__text(fault);
        error_set(&failure, STATUS_FAILED_PRECONDITION, "%s", json_string_value(text));
        json_decref(text);
    }
    if (failure.code != STATUS_OK && is_attach(request) && setup.done) {
        request_fail(request, &failure);
    } else {
        commit_mount(request);
    }
}

void guest_setup__handle_mount(struct request *request)
{
    struct error err = ERROR_INIT;
    json_t *share = json_object_get(request->in.body, "share");
    if (!setup.up || (!setup.done && is_attach(request))) {
        commit_mount(request);
    } else if (!supervisor_guest_runs()) {
        error_set(&err, STATUS_FAILED_PRECONDITION, "Instance is frozen");
        request_fail(request, &err);
    } else {
        begin_change(request, SERVICE_SETUP, json_pack("{s:[O]}", is_attach(request) ? "mount" : "unmount", share),
                     on_mount);
    }
}

/* The setting holds whatever the agent does. */
static void on_socket(void *ud, const json_t *answer, const struct error *err)
{
    request_answer(((struct change *)ud)->request, NULL);
    free(ud);
}

void guest_setup__handle_socket(struct request *request)
{
    const bool shown = json_is_true(json_object_get(request->in.body, "socket"));
    const bool calls = setup.done && shown != setup.shows_socket;
    setup.shows_socket = shown;
    if (calls && supervisor_guest_runs()) {
        begin_change(request, socket_service(), NULL, on_socket);
        return;
    }
    if (calls) { /* the agent reads it when the guest continues */
        guest_call__start(socket_service(), NULL, GUEST_CHANGE_MS_MAX, ignore_answer, NULL, ERROR_IGNORED);
    }
    request_answer(request, NULL);
}
