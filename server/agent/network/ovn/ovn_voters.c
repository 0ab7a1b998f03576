/* See ovn_voters.h. */
#include "ovn_voters.h"

#include "ovn_private.h"
#include "proto/core/cleanup.h"
#include "server/agent/system/conditions.h"
#include "server/model/advice.h"

#include <stdcountof.h>
#include <stdio.h>
#include <unistd.h>

static const struct database {
    const char *name, *schema, *socket;
} databases[] = {{"northbound", "OVN_Northbound", "ovnnb_db.ctl"}, {"southbound", "OVN_Southbound", "ovnsb_db.ctl"}};

/* A reinstalled host joins with a new ID at its former address. Each server has a line such as
 * "    1f0c (1f0c at tcp:192.0.2.21:6643)". Returns an address that two of them have, or NULL. */
static const char *find_shared_address(char *status, struct arena *arena)
{
    json_auto_t *seen = json_object();
    for (const char *line = strsep(&status, "\n"); line != NULL; line = strsep(&status, "\n")) {
        char address[256];
        if (sscanf(line, " %*s (%*[0-9a-f] at %255[^)]", address) != 1) {
            continue;
        }
        if (json_object_get(seen, address) != NULL) {
            return arena_strdup(arena, address);
        }
        json_object_set_new(seen, address, json_true());
    }
    return NULL;
}

void ovn_voters_check(struct arena *arena)
{
    struct condition found[countof(databases)];
    size_t count = 0;
    for (const struct database *one = databases; one < databases + countof(databases); one++) {
        AUTO(free_memory) char *path = ovs__path("OVN_RUNDIR", OVN_RUNDIR, one->socket);
        char *status = NULL;
        if (access(path, F_OK) == 0 &&
            ovsdb_control(path, "cluster/status", one->schema, arena, &status, ERROR_IGNORED) != STATUS_OK) {
            return; /* The former result stays. The leader reports a server that is down. */
        }
        const char *address = find_shared_address(status, arena);
        if (address == NULL) {
            continue;
        }
        found[count++] = (struct condition){
            .kind = WARNING_OVN_SERVERS,
            .part = one->name,
            .cause = arena_printf(arena,
                                  "OVN's %s database counts two servers at %s. The earlier one is dead and still "
                                  "counts as a voter, so the database survives fewer losses.",
                                  one->name, address),
            .advice = advise(arena,
                             "Run \"ovn-appctl -t %s cluster/status %s\" on the host with that address. Then run it "
                             "with \"cluster/kick %s ID\", for the server there that is not marked (self).",
                             path, one->schema, one->schema)};
    }
    conditions_replace(WARNING_OVN_SERVERS, false, found, count);
}
