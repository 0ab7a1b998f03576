/* Monitors and managers; see daemons.h. A monitor's store is built aside and then renamed, so it is complete or absent.
 */
#include "daemons.h"

#include "disks.h"
#include "state.h"
#include "tool.h"
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define BOOTSTRAP CEPH_DATA "/covey-bootstrap" /* exists until the first monitor answers */
#define JOINING CEPH_DATA "/covey-joining"

static const char first_map[] = BOOTSTRAP "/monmap";
static const char joining_map[] = JOINING "/monmap";
static const char joining_keyring[] = JOINING "/keyring";

enum {
    QUORUM_MS = 600 * 1000, /* a new monitor first copies the store of the others */
    POLL_MS = 1000,
    KEYRING_BYTES_MAX = 4096,
};

/* `workplace` has the files `keyring` and `monmap`, and gets the directory `store`. */
static int create_store(const char *workplace, const char *name, const char *fsid, struct arena *arena,
                        struct error *err)
{
    const char *store = arena_printf(arena, "%s/store", workplace);
    if (ceph__create_directory(store, err) != STATUS_OK ||
        TOOL(err, "chown", "-R", "ceph:ceph", workplace) != STATUS_OK) {
        return (int)err->code;
    }
    return tool__run_for(CEPH_WORDS("ceph-mon", "--mkfs", "--conf", "/dev/null", "--id", name, "--fsid", fsid,
                                    "--mon-data", store, "--monmap", arena_printf(arena, "%s/monmap", workplace),
                                    "--keyring", arena_printf(arena, "%s/keyring", workplace), "--setuser", "ceph",
                                    "--setgroup", "ceph"),
                         NULL, NULL, CEPH_COMMAND_MS, err);
}

static int install_store(const char *workplace, const char *name, struct arena *arena, struct error *err)
{
    const char *directory = ceph__daemon_directory("mon", name, arena);
    if (rename(arena_printf(arena, "%s/store", workplace), directory) != 0) {
        return error_errno(err, errno, "Failed to create %s", directory);
    }
    return STATUS_OK;
}

/* Sets *run to 0 if the monitors know no manager of this name. */
static int find_manager(const char *name, int64_t timeout_ms, int64_t *run, struct error *err)
{
    struct arena arena;
    struct ceph_state state = {0};
    arena_init(&arena);
    const int status = ceph_state_read_managers(timeout_ms, &arena, &state, err);
    const struct ceph_manager *manager = ceph_state_find_manager(&state, ceph_host_member(name));
    *run = manager != NULL ? manager->run : 0;
    arena_clear(&arena);
    return status;
}

/* systemd reports a start as soon as the process exists, and the monitors list a dead run for half a minute. */
static int wait_for_manager(const char *name, int64_t dead_run, struct error *err)
{
    for (const int64_t end_ms = time_mono_ms() + CEPH_COMMAND_MS; time_mono_ms() < end_ms; usleep(POLL_MS * 1000)) {
        int64_t run = 0;
        if (find_manager(name, CEPH_QUERY_MS, &run, ERROR_IGNORED) == STATUS_OK && run != 0 && run != dead_run) {
            return STATUS_OK;
        }
    }
    return error_set(err, STATUS_DEADLINE_EXCEEDED, "The manager has not started; see \"journalctl -u ceph-mgr@%s\"",
                     name);
}

/* Returns the manager's keyring, or NULL with an error. Monitors that were rebuilt have lost its former key. */
static const char *provide_manager_key(const char *name, struct arena *arena, struct error *err)
{
    const char *keyring =
        ceph_tool_text(CEPH_WORDS("ceph", "auth", "get-or-create", arena_printf(arena, "mgr.%s", name), "mon",
                                  "allow profile mgr", "osd", "allow *", "mds", "allow *"),
                       NULL, arena, err);
    return keyring != NULL ? arena_printf(arena, "%s\n", keyring) : NULL;
}

static int replace_manager(const char *name, const char *keyring, struct arena *arena, struct error *err)
{
    const char *directory = ceph__daemon_directory("mgr", name, arena);
    if (ceph__daemon_remove("mgr", name, arena, err) != STATUS_OK ||
        ceph__create_directory(directory, err) != STATUS_OK ||
        ceph__create_file(directory, "keyring", keyring, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return ceph__daemon_start("mgr", name, arena, err);
}

static bool manager_has_key(const char *name, const char *keyring, struct arena *arena)
{
    struct buf text = {0};
    const char *path = arena_printf(arena, "%s/keyring", ceph__daemon_directory("mgr", name, arena));
    const bool has =
        file_read(path, KEYRING_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK && str_eq(text.data, keyring);
    buf_free(&text);
    return has;
}

/* Leaves a working manager alone. Otherwise sets *dead_run to the run that the monitors may still list. */
static int start_manager(const char *name, struct arena *arena, int64_t *dead_run, struct error *err)
{
    const char *keyring = provide_manager_key(name, arena, err);
    if (keyring == NULL || find_manager(name, CEPH_COMMAND_MS, dead_run, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (*dead_run != 0 && manager_has_key(name, keyring, arena) && ceph__daemon_runs("mgr", name, arena)) {
        *dead_run = 0;
        return STATUS_OK;
    }
    return replace_manager(name, keyring, arena, err);
}

/* ---- the first monitor ---- */

static int prepare_cluster(const struct ceph_self *self, const char *network, struct arena *arena, struct error *err)
{
    char fsid[37];
    CephAccess access = COVEY__INTERNAL__V1__CEPH_ACCESS__INIT;
    const char *name = ceph_host_name(self->name, self->id, arena);
    const char *address = ceph_config_choose_address(self, network, arena, err);
    const char *admin =
        address != NULL ? ceph_tool_text(CEPH_WORDS("ceph-authtool", "--gen-print-key"), NULL, arena, err) : NULL;
    const char *monitor =
        admin != NULL ? ceph_tool_text(CEPH_WORDS("ceph-authtool", "--gen-print-key"), NULL, arena, err) : NULL;
    if (monitor == NULL) {
        return (int)err->code;
    }
    uuid_new(fsid);
    access.fsid = fsid;
    access.network = (char *)network;
    access.monitors = (char *)ceph_monitor_addresses(address, arena);
    access.keyring = arena_printf(arena,
                                  "[client.admin]\nkey = %s\ncaps mon = \"allow *\"\ncaps mgr = \"allow *\"\n"
                                  "caps osd = \"allow *\"\ncaps mds = \"allow *\"\n",
                                  admin);
    const char *both = arena_printf(arena, "[mon.]\nkey = %s\ncaps mon = \"allow *\"\n%s", monitor, access.keyring);
    if (dir_remove_all(BOOTSTRAP, err) != STATUS_OK || ceph__create_directory(BOOTSTRAP, err) != STATUS_OK ||
        ceph__create_file(BOOTSTRAP, "keyring", both, arena, err) != STATUS_OK ||
        TOOL(err, "monmaptool", "--create", "--fsid", fsid, "--addv", name, access.monitors, first_map) != STATUS_OK ||
        create_store(BOOTSTRAP, name, fsid, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return ceph_config_write(self, &access, arena, err);
}

bool ceph_bootstrap_is_unfinished(void)
{
    /* A host that has ever had an OSD is past this step, whatever else it has. */
    return access(BOOTSTRAP, F_OK) == 0 && access(CEPH_UNFINISHED, F_OK) != 0;
}

int ceph_configure(const struct ceph_self *self, const CephAccess *access, struct arena *arena, struct error *err)
{
    /* An attempt that ended before it wrote ceph.conf must not be taken for the start of this cluster. */
    if (!ceph_config_has_ceph() && uuid_valid(access->fsid) && dir_remove_all(BOOTSTRAP, err) != STATUS_OK) {
        return (int)err->code;
    }
    return ceph_config_write(self, access, arena, err);
}

/* No other host knows the cluster until this has succeeded, so an interrupted attempt is discarded. */
int ceph_bootstrap(const struct ceph_self *self, const char *network, struct arena *arena, struct error *err)
{
    const bool owned = str_eq(ceph_config_owner(arena), self->cluster_id);
    if (owned && !ceph_bootstrap_is_unfinished()) {
        return STATUS_OK;
    }
    if (owned && ceph_daemons_retire(NULL, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (owned) {
        ceph_config_remove();
    }
    if (ceph_config_has_ceph()) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "This host has files of another Ceph cluster");
    }
    const char *name = ceph_host_name(self->name, self->id, arena);
    if (prepare_cluster(self, network, arena, err) != STATUS_OK ||
        install_store(BOOTSTRAP, name, arena, err) != STATUS_OK ||
        ceph__daemon_start("mon", name, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("ceph:bootstrapping");
    /* The manager loads its modules while the other hosts begin. Those wait for theirs, which can replace it. */
    const char *keyring = provide_manager_key(name, arena, err);
    if (keyring == NULL || replace_manager(name, keyring, arena, err) != STATUS_OK ||
        dir_remove_all(BOOTSTRAP, err) != STATUS_OK) {
        return (int)err->code;
    }
    return file_sync_parent(BOOTSTRAP, err);
}

/* ---- further monitors ---- */

/* A store that the host still has is that of a removed monitor, or of an attempt that has not joined yet. */
static int create_monitor(const char *name, struct arena *arena, struct error *err)
{
    if (dir_remove_all(JOINING, err) != STATUS_OK || ceph__create_directory(JOINING, err) != STATUS_OK ||
        CEPH_COMMAND(err, "auth", "get", "mon.", "-o", joining_keyring) != STATUS_OK ||
        CEPH_COMMAND(err, "mon", "getmap", "-o", joining_map) != STATUS_OK ||
        create_store(JOINING, name, ceph_config_get("fsid", arena), arena, err) != STATUS_OK ||
        ceph__daemon_remove("mon", name, arena, err) != STATUS_OK ||
        install_store(JOINING, name, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return dir_remove_all(JOINING, err);
}

static int wait_for_quorum(const char *name, struct error *err)
{
    for (const int64_t end_ms = time_mono_ms() + QUORUM_MS; time_mono_ms() < end_ms; usleep(POLL_MS * 1000)) {
        json_t *quorum = CEPH_QUERY(CEPH_QUERY_MS, ERROR_IGNORED, "quorum_status"), *one = NULL;
        size_t i = 0;
        bool joined = false;
        json_array_foreach(json_object_get(quorum, "quorum_names"), i, one)
        {
            joined = joined || str_eq(json_string_value(one), name);
        }
        json_decref(quorum);
        if (joined) {
            return STATUS_OK;
        }
    }
    return error_set(
        err, STATUS_DEADLINE_EXCEEDED,
        "The monitor has not joined the others; check TCP ports 3300 and 6789, and \"journalctl -u ceph-mon@%s\"",
        name);
}

int ceph_monitor_start(struct arena *arena, struct error *err)
{
    struct ceph_state state = {0};
    int64_t dead_run = 0;
    const char *name = ceph_config_get("host", arena);
    const bool has_store = access(ceph__daemon_directory("mon", name, arena), F_OK) == 0;
    /* The manager comes first, so that a host with a monitor needs nothing more. */
    if (start_manager(name, arena, &dead_run, err) != STATUS_OK ||
        (has_store && ceph_state_read_daemons(CEPH_COMMAND_MS, arena, &state, err) != STATUS_OK)) {
        return (int)err->code;
    }
    const bool exists = has_store && ceph_state_find_monitor(&state, ceph_host_member(name)) != NULL;
    if ((!exists && create_monitor(name, arena, err) != STATUS_OK) ||
        ceph__daemon_start("mon", name, arena, err) != STATUS_OK || wait_for_quorum(name, err) != STATUS_OK) {
        return (int)err->code;
    }
    return wait_for_manager(name, dead_run, err);
}
