/* The metadata server of CephFS; see daemons.h. */
#include "daemons.h"

#include "state.h"
#include "tool.h"
#include <unistd.h>

enum { POLL_MS = 1000 };

const char *ceph_metadata_server_problem(void)
{
    return host__has_tool("ceph-mds") ? "" : "it lacks a package of Ceph; run \"apt install ceph-mds\"";
}

static int wait_for_server(const char *name, struct error *err)
{
    for (const int64_t end_ms = time_mono_ms() + CEPH_COMMAND_MS; time_mono_ms() < end_ms; usleep(POLL_MS * 1000)) {
        struct arena arena;
        struct ceph_state state;
        arena_init(&arena);
        const bool found = ceph_state_read_daemons(CEPH_QUERY_MS, &arena, &state, ERROR_IGNORED) == STATUS_OK &&
                           ceph_state_find_metadata_server(&state, ceph_host_member(name)) != NULL;
        arena_clear(&arena);
        if (found) {
            return STATUS_OK;
        }
    }
    return error_set(err, STATUS_DEADLINE_EXCEEDED,
                     "The metadata server has not started; see \"journalctl -u ceph-mds@%s\"", name);
}

int ceph_metadata_server_start(struct arena *arena, struct error *err)
{
    const char *name = arena_printf(arena, CEPH_METADATA_SERVER "%s", ceph_config_get("host", arena));
    const char *entity = arena_printf(arena, "mds.%s", name), *directory = ceph__daemon_directory("mds", name, arena);
    if (!str_empty(ceph_metadata_server_problem())) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "%s", ceph_metadata_server_problem());
    }
    const char *keyring = ceph_tool_text(CEPH_WORDS("ceph", "auth", "get-or-create", entity, "mon", "allow profile mds",
                                                    "mgr", "allow profile mds", "mds", "allow *", "osd", "allow rwx"),
                                         NULL, arena, err);
    /* The server takes about half as much again as its cache, whose default is 4 GiB. */
    if (keyring == NULL ||
        CEPH_COMMAND(err, "config", "set", entity, "mds_cache_memory_limit",
                     arena_printf(arena, "%lld", (long long)(CEPH_METADATA_MEMORY_BYTES / 2))) != STATUS_OK ||
        ceph__daemon_remove("mds", name, arena, err) != STATUS_OK ||
        ceph__create_directory(directory, err) != STATUS_OK ||
        ceph__create_file(directory, "keyring", arena_printf(arena, "%s\n", keyring), arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return ceph__daemon_start("mds", name, arena, err) == STATUS_OK ? wait_for_server(name, err) : (int)err->code;
}
