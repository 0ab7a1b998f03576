/* Starts a container: builds liblxc's configuration, writes it, and runs the instance helper. */
#include "config.h"
#include "container.h"
#include "proto/core/passing.h"
#include "seccomp.h"
#include "server/agent/application/application.h"
#include "server/agent/devices/devices.h"
#include "server/agent/storage/idmaps.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/host_context.h"
#include "server/helpers/common/own_groups.h"
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

struct start_state {
    const char *rootfs, *policy, *syscalls; /* the last two may be NULL */
    const char *binds;                      /* filled only in the mount namespace of the monitor */
};

static const char *move_to_arena(struct arena *arena, char *text)
{
    const char *copy = text != NULL ? arena_strdup(arena, text) : NULL;
    free(text);
    return copy;
}

static const char *path_in(const struct runtime_start *start, const char *directory, const char *name)
{
    return arena_printf(start->view->arena, "%s/%s", directory, name);
}

static int build_config(struct runtime_start *start, struct id_ranges *ids, struct error *err)
{
    struct device_view *view = start->view;
    const struct start_state *state = start->state;
    struct application_start application;
    const struct config_paths paths = {.rootfs = state->rootfs,
                                       .log_dir = start->logs,
                                       .seccomp =
                                           state->policy != NULL ? path_in(start, start->directory, "seccomp") : NULL,
                                       .syscalls = state->syscalls,
                                       .binds = state->binds,
                                       .ids = ids,
                                       .application = &application};
    int64_t base = 0;
    if (idmap__start(view->host, view->spec, view->key, start->volume, ids, &base, err) != STATUS_OK) {
        return (int)err->code;
    }
    chmod(start->directory, ids->count > 0 ? 0711 : 0100); /* only root may see a privileged container */
    if (application__begin(start, ids, &application, err) != STATUS_OK ||
        config__build(view, &paths, &start->config, err) != STATUS_OK ||
        (application.directory != NULL && application__add_network(start, &application, err) != STATUS_OK) ||
        devices__begin(view->host, view->key, ids, view, err) != STATUS_OK ||
        config__add_late_rules(view, &start->config, err) != STATUS_OK) {
        return (int)err->code;
    }
    tpms__tidy(view);
    idmap__tell(ids, base, &view->keys, &view->key_count);
    return STATUS_OK;
}

int container__configure(struct runtime_start *start, struct error *err)
{
    const struct device_view *view = start->view;
    struct start_state *state = arena_alloc(view->arena, sizeof *state);
    state->rootfs = path_in(start, start->volume, "rootfs");
    state->binds = path_in(start, start->directory, "binds");
    state->policy = move_to_arena(view->arena, seccomp__policy(view->host, view->spec));
    state->syscalls = move_to_arena(view->arena, seccomp__socket(view->host, view->spec));
    start->state = state;
    if (access(state->rootfs, F_OK) < 0) {
        return error_errno(err, errno, "Failed to find the root directory of the instance");
    }
    if (dir_make(start->directory, 0711, err) != STATUS_OK || dir_make(state->binds, 0711, err) != STATUS_OK ||
        dir_make(start->logs, 0700, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct id_ranges ids = {0};
    const int status = build_config(start, &ids, err);
    id_ranges_free(&ids);
    return status;
}

static int write_file(const char *path, const char *text, struct error *err)
{
    return file_write_passing(path, text, strlen(text), 0600, err);
}

static int write_files(const struct runtime_start *start, struct error *err)
{
    const struct start_state *state = start->state;
    if (write_file(path_in(start, start->directory, "config"), start->config.data, err) != STATUS_OK ||
        write_file(path_in(start, start->logs, "lxc.conf"), start->config.data, err) != STATUS_OK ||
        (state->policy != NULL &&
         write_file(path_in(start, start->directory, "seccomp"), state->policy, err) != STATUS_OK)) {
        return (int)err->code;
    }
    /* Scripts of administrators find a container's files where LXD has them. */
    const char *link = path_in(start, start->directory, "rootfs");
    if ((unlink(link) < 0 && errno != ENOENT) || symlink(state->rootfs, link) < 0) {
        return error_errno(err, errno, "Failed to link %s", link);
    }
    if (rename(path_in(start, start->logs, "lxc.log"), path_in(start, start->logs, "lxc.log.old")) < 0 &&
        errno != ENOENT) {
        return error_errno(err, errno, "Failed to rotate lxc.log");
    }
    return STATUS_OK;
}

/* Removes the cgroups that the helper has listed in this file after a failed start. Their names alone could belong to
 * another daemon's container. */
static void remove_monitor_groups(const char *file)
{
    json_t *groups = json_load_file(file, 0, NULL);
    if (groups != NULL) {
        own_groups__remove(groups);
    }
    json_decref(groups);
    unlink(file);
}

int container__start(struct runtime_start *start, struct error *err)
{
    const struct device_view *view = start->view;
    const struct start_state *state = start->state;
    if (write_files(start, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *groups = path_in(start, start->directory, "monitor-cgroups.json");
    json_t *answer = NULL, *in = container__arguments(view->host, view->key);
    json_object_set_new(in, "log", json_string(path_in(start, start->logs, "lxc.log")));
    json_object_set_new(in, "binds", mounts__binds(view->parts));
    json_object_set_new(in, "binds_folder", json_string(state->binds));
    json_object_set_new(in, "pools", json_string(path_in(start, view->host->state_dir, "storage-pools/")));
    json_object_set_new(in, "syscalls", json_string(state->syscalls != NULL ? state->syscalls : ""));
    json_object_set_new(in, "syscall_rules", seccomp__rules(view->spec));
    json_object_set_new(in, "deny_compat", json_boolean(seccomp__denies_compat(view->spec)));
    json_object_set_new(in, "nesting_profile",
                        json_boolean(view->host->kernel.apparmor == APPARMOR_ON &&
                                     config__bool(view->spec, "security.nesting") &&
                                     !config__bool(view->spec, "security.privileged")));
    json_object_set_new(in, "groups_file", json_string(groups));
    const int status = host__helper(view->host, "start", in, HELPER_START_MS_MAX, &answer, err);
    start->pid = json_integer_value(json_object_get(answer, "pid"));
    json_decref(answer);
    /* An earlier daemon has started the container, or its monitor hangs. */
    start->may_run = status == STATUS_FAILED_PRECONDITION || status == STATUS_DEADLINE_EXCEEDED;
    if (status == STATUS_DEADLINE_EXCEEDED) {
        container__kill(view->host, view->key, ERROR_IGNORED);
    }
    if (status != STATUS_OK) {
        remove_monitor_groups(groups);
    }
    return status;
}
