/* See ovn_wait.h. */
#include "ovn_wait.h"

#include "ovn_networks.h"
#include "server/services/ovn/ovn.h"

struct selection {
    /* Has the parameters `id` and NETWORK_OVN. Returns a network, and with `before` also the name of a device. */
    const char *query;
    int64_t id;
    const struct spec *before, *after;
    struct arena arena;
    int64_t *networks;
    size_t count;
};

static bool device_differs(const struct selection *selection, const char *name)
{
    const struct device_settings *before = devices_find(&selection->before->devices, name);
    const struct device_settings *after = devices_find(&selection->after->devices, name);
    return before == NULL || after == NULL ? before != after : !settings_same(&before->options, &after->options);
}

static int read_networks(struct sql *sql, void *ud, struct error *err)
{
    struct selection *selection = ud;
    struct sql_stmt *rows = sql_query(sql, selection->query, "ii", selection->id, (int64_t)NETWORK_OVN);
    while (sql_next(rows)) {
        if (selection->before == NULL || device_differs(selection, sql_text(rows, 1))) {
            selection->networks =
                arena_grow(&selection->arena, selection->networks, selection->count, sizeof *selection->networks);
            selection->networks[selection->count++] = sql_int(rows, 0);
        }
    }
    return sql_done(rows, err);
}

typedef int (*wait_function)(int64_t network, struct error *err);

static int wait_for_network(wait_function wait, int64_t network, struct error *err)
{
    if (wait(network, err) == STATUS_OK) {
        return STATUS_OK;
    }
    return error_prefix(err, "The change was stored, but is not in effect yet");
}

int network_wait_for_ovn(int64_t id, struct error *err)
{
    return wait_for_network(ovn_wait, id, err);
}

static int wait_for(wait_function wait, struct selection selection, struct error *err)
{
    if (selection.before != NULL && devices_same(&selection.before->devices, &selection.after->devices)) {
        return STATUS_OK;
    }
    arena_init(&selection.arena);
    int status = daemon_read(the_daemon, DB_LOCAL, read_networks, &selection, NULL, err);
    for (size_t i = 0; i < selection.count && status == STATUS_OK; i++) {
        status = wait_for_network(wait, selection.networks[i], err);
    }
    arena_clear(&selection.arena);
    return status;
}

int ovn_wait_for_project(int64_t project, struct error *err)
{
    static const char query[] = "SELECT id FROM networks WHERE project_id = ?1 AND type = ?2";
    return wait_for(ovn_wait, (struct selection){query, project}, err);
}

int ovn_wait_for_uplink(int64_t uplink, struct error *err)
{
    static const char query[] = "SELECT n.id FROM networks AS n JOIN networks_config ON network_id = n.id"
                                " WHERE type = ?2 AND node_id IS NULL AND key = 'network'"
                                " AND value = (SELECT name FROM networks WHERE id = ?1)";
    return wait_for(ovn_wait, (struct selection){query, uplink}, err);
}

#define SELECT_NICS(instances)                                                                                         \
    "SELECT DISTINCT network_id, device FROM networks_addresses CROSS JOIN networks ON networks.id = network_id"       \
    " WHERE type = ?2 AND instance_id IN (" instances ")"

int ovn_wait_for_instance(int64_t instance, const struct spec *before, const struct spec *after, struct error *err)
{
    return wait_for(ovn_wait_briefly, (struct selection){SELECT_NICS("?1"), instance, before, after}, err);
}

int ovn_wait_for_profile(int64_t profile, const struct spec *before, const struct spec *after, struct error *err)
{
    static const char query[] = SELECT_NICS("SELECT instance_id FROM instances_profiles WHERE profile_id = ?1");
    return wait_for(ovn_wait_briefly, (struct selection){query, profile, before, after}, err);
}
