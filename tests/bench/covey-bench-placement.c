/* Measures placement in a database of MEMBERS members and INSTANCES instances: the part inside a creation's
 * transaction, and the scriptlet that runs before it. Prints medians in milliseconds as JSON.
 *
 * There is no daemon, so a choice that called a member would crash. The file also builds against version 0.4, whose
 * members report no facts (tests/bench/placement-beside).
 *
 * Usage: [COVEY_SCRIPTLET=PROGRAM] covey_bench_placement [MEMBERS] [INSTANCES] */
#include "proto/rpc/registry.h"
#include "server/cluster/cluster.h"
#include "server/helpers/scriptlet/runner.h"
#include "server/helpers/scriptlet/values.h"
#include "server/model/conditions.h"
#include "server/services/placement/balance.h"
#include "server/services/placement/candidates.h"
#include "server/services/placement/records.h"
#include "storage/db_private.h"

#include <stdlib.h>
#include <string.h>

struct daemon *the_daemon;

enum { ROUNDS = 200, MEMBERS = 100, INSTANCES = 10000, SPREAD_ONE_IN = 100 };
enum { INTERFACES = 40, PATHS = 200, FULL_POOLS = 10 }; /* of each member; of the cluster */

static void must(int status, const struct error *err)
{
    if (status != STATUS_OK) {
        fprintf(stderr, "covey_bench_placement: %s\n", err->text);
        exit(1);
    }
}

static struct sql *fill(int64_t members, int64_t instances)
{
    struct error err = ERROR_INIT;
    struct sql *sql = NULL;
    must(sql_open(":memory:", SQL_CREATE, &sql, &err), &err);
    must(schema_create(sql, &err), &err);
    must(sql_script(sql, "BEGIN", &err), &err);
    for (int version = 1; version <= db_schema_version(); version++) {
        const char *text = schema_step(version).text;
        must(schema_run(sql, version, text, strlen(text), time_unix_ns(), &err), &err);
    }
    must(sql_script(sql, "DELETE FROM nodes", &err), &err);
    for (int64_t i = 1; i <= members; i++) {
        must(sql_exec(sql, &err,
                      "INSERT INTO nodes (id, name, address, schema, api_extensions, arch)"
                      " VALUES (?1, 'n' || ?1, 'a' || ?1, 1, 1, 2)",
                      "i", i),
             &err);
        must(sql_exec(sql, &err, "INSERT INTO nodes_cluster_groups (node_id, group_id) VALUES (?1, 1)", "i", i), &err);
    }
    for (int64_t i = 1; i <= instances; i++) {
        must(sql_exec(
                 sql, &err,
                 "INSERT INTO instances (id, node_id, project_id, name, architecture) VALUES (?1, ?2, 1, 'c' || ?1, 2)",
                 "ii", i, i % members + 1),
             &err);
        must(sql_exec(sql, &err, "INSERT INTO instances_profiles (instance_id, profile_id) VALUES (?1, 1)", "i", i),
             &err);
        must(sql_exec(sql, &err,
                      "INSERT INTO instances_config (instance_id, key, value) VALUES (?1, 'volatile.uuid', ?1),"
                      " (?1, 'volatile.eth0.hwaddr', ?1), (?1, 'volatile.last_state.power', 'RUNNING')",
                      "i", i),
             &err);
        if (i % SPREAD_ONE_IN == 0) {
            must(sql_exec(
                     sql, &err,
                     "INSERT INTO instances_config (instance_id, key, value) VALUES (?1, 'placement.spread', 'member')",
                     "i", i),
                 &err);
        }
    }
    must(sql_script(sql, "COMMIT", &err), &err);
    return sql;
}

/* A pool that is full on some members; a managed bridge; a network with a parent on each member; and other warnings. */
static void add_hosts(struct sql *sql)
{
    struct error err = ERROR_INIT;
    must(sql_script(sql,
                    "INSERT INTO storage_pools (name, driver, state) VALUES ('local', 'dir', 1);"
                    "INSERT INTO networks (id, project_id, name, type, state)"
                    " VALUES (1, 1, 'coveynet0', 0, 1), (2, 1, 'lan', 4, 1);"
                    "INSERT INTO networks_config (network_id, node_id, key, value)"
                    " SELECT 2, id, 'parent', 'br7' FROM nodes;"
                    "INSERT INTO warnings (uuid, node_id, type_code, first_seen_date, last_seen_date)"
                    " SELECT 'other' || id, node_id, 1, 0, 0 FROM instances LIMIT 1000",
                    &err),
         &err);
    must(sql_exec(sql, &err,
                  "INSERT INTO warnings (uuid, node_id, type_code, entity, escalation, first_seen_date, last_seen_date)"
                  " SELECT id, id, ?1, '/1.0/storage-pools/local', 1, 0, 0 FROM nodes WHERE id > 1 LIMIT ?2",
                  "ii", (int64_t)WARNING_POOL_FULL, (int64_t)FULL_POOLS),
         &err);
}

static void add_facts(struct online_members *online, struct arena *arena)
{
    online->host_count = online->count;
    online->hosts = arena_alloc(arena, online->count * sizeof *online->hosts);
    for (size_t i = 0; i < online->count; i++) {
        online->hosts[i].id = online->ids[i];
#ifdef COVEY_SERVER_PLACEMENT_FIT_H
        struct host_fact facts[INTERFACES + PATHS] = {{SOURCE_INTERFACE, TRAIT_PRESENT, "coveynet0"}};
        for (int k = 1; k < INTERFACES + PATHS; k++) {
            facts[k] = (struct host_fact){k < INTERFACES ? SOURCE_INTERFACE : SOURCE_PATH, TRAIT_PRESENT | TRAIT_BRIDGE,
                                          arena_printf(arena, k < INTERFACES ? "br%d" : "/srv/%d", k)};
        }
        online->hosts[i].facts = host_facts_create(facts, INTERFACES + PATHS); /* kept until the exit */
#endif
    }
}

static void add_device(struct device_set *devices, const char *name, const char *const *options, struct arena *arena)
{
    struct device_settings *device = devices_add(devices, name, arena);
    for (; *options != NULL; options += 2) {
        settings_set(&device->options, options[0], options[1], arena);
    }
}

/* Those of the default profile; or with a NIC on the LAN instead, and a directory of the host. */
static struct device_set make_devices(bool on_lan, struct arena *arena)
{
    struct device_set devices = {0};
    add_device(&devices, "root", (const char *[]){"type", "disk", "path", "/", "pool", "local", NULL}, arena);
    add_device(&devices, "eth0", (const char *[]){"type", "nic", "network", on_lan ? "lan" : "coveynet0", NULL}, arena);
    if (on_lan) {
        add_device(&devices, "data", (const char *[]){"type", "disk", "path", "/d", "source", "/srv/99", NULL}, arena);
    }
    return devices;
}

static int compare(const void *a, const void *b)
{
    const double x = *(const double *)a, y = *(const double *)b;
    return x < y ? -1 : x > y;
}

static double now_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (double)now.tv_sec * 1e3 + (double)now.tv_nsec / 1e6;
}

/* ---- a scriptlet ---- */

/* A typical scriptlet: logs a line, refuses one name, and picks the first candidate. */
static const char taught[] = "def instance_placement(request, candidate_members):\n"
                             "    log_info('instance placement started: ', request)\n"
                             "    if request.name == 'foo':\n"
                             "        log_error('Invalid name supplied: ', request.name)\n"
                             "        fail('Invalid name')\n"
                             "    set_target(candidate_members[0].server_name)\n";

struct asked {
    double first; /* when its first output arrived */
    const char *target;
    struct arena *arena;
};

static int answer(void *payload, enum scriptlet_function function, const struct scriptlet_argument *arguments,
                  struct buf *value, struct error *err)
{
    struct asked *asked = payload;
    (void)err;
    covey_assert(function == SET_TARGET);
    asked->target = arena_strdup(asked->arena, arguments[0].text);
    value_none(value);
    return STATUS_OK;
}

static void record_line_time(void *payload, enum scriptlet_level level, const char *text)
{
    struct asked *asked = payload;
    (void)level, (void)text;
    asked->first = now_ms();
}

static void write_candidates(struct sql *sql, const struct placement_query *query, struct buf *out, struct arena *arena)
{
    struct scriptlet_candidate *found = NULL;
    struct error err = ERROR_INIT;
    const size_t count = placement_offers(query, &found, arena);
    value_list_begin(out);
    for (size_t i = 0; i < count; i++) {
        Covey__V1__Member member = COVEY__V1__MEMBER__INIT;
        member.server_name = (char *)found[i].name;
        must(member_stored(sql, arena, (int64_t)found[i].id, &member, &err), &err);
        record_write(out, &member.base);
    }
    value_end(out);
}

/* Runs the scriptlet, and returns the time until its first output. */
static double run_scriptlet(struct sql *sql, const struct placement_query *query, struct arena *arena)
{
    Covey__V1__CreateInstanceRequest request = COVEY__V1__CREATE_INSTANCE_REQUEST__INIT;
    struct asked asked = {.arena = arena};
    struct buf arguments = {0};
    struct error err = ERROR_INIT;
    const struct scriptlet_run run = {
        .source = taught, .arguments = &arguments, .payload = &asked, .answer = answer, .line = record_line_time};
    request.name = "web";
    record_write(&arguments, &request.base);
    write_candidates(sql, query, &arguments, arena);
    const double from = now_ms();
    must(scriptlet_run(&run, NULL, &err), &err);
    covey_assert(asked.target != NULL);
    buf_free(&arguments);
    return asked.first - from;
}

/* ---- rounds ---- */

struct spent {
    double choice, first_word; /* medians */
};

static struct spent measure(struct sql *sql, const struct online_members *online, const struct settings *config,
                            const struct device_set *devices, bool scriptlet)
{
    double choice[ROUNDS], first_word[ROUNDS] = {0};
    for (size_t i = 0; i < ROUNDS; i++) {
        struct arena arena;
        struct error err = ERROR_INIT;
        struct placement_query query = {
            .project = 1, .architecture = "x86_64", .config = config, .devices = devices, .online = *online};
        arena_init(&arena);
        const double from = now_ms();
        must(placement_load(sql, &query, &arena, &err), &err);
        placement_decide(&query);
        if (scriptlet) {
            first_word[i] = run_scriptlet(sql, &query, &arena);
        }
        choice[i] = now_ms() - from;
        covey_assert(query.member != 0);
        arena_clear(&arena);
    }
    qsort(choice, ROUNDS, sizeof *choice, compare);
    qsort(first_word, ROUNDS, sizeof *first_word, compare);
    return (struct spent){choice[ROUNDS / 2], first_word[ROUNDS / 2]};
}

int main(int argc, char **argv)
{
    int64_t members = argc > 1 ? atoll(argv[1]) : MEMBERS, instances = argc > 2 ? atoll(argv[2]) : INSTANCES;
    struct arena arena;
    struct settings none = {0}, spread = {0};
    if (members < 1 || instances < 0) {
        fprintf(stderr, "usage: covey_bench_placement [MEMBERS] [INSTANCES]\n");
        return 2;
    }
    arena_init(&arena);
    settings_set(&spread, "placement.spread", "member", &arena);
    struct online_members online = {.ids = arena_alloc(&arena, (size_t)members * sizeof *online.ids),
                                    .count = (size_t)members};
    for (size_t i = 0; i < online.count; i++) {
        online.ids[i] = i + 1;
    }
    registry_init();
    struct sql *sql = fill(members, instances);
    add_hosts(sql);
    add_facts(&online, &arena);
    const struct device_set usual = make_devices(false, &arena), on_lan = make_devices(true, &arena);
    printf("{\"plain\": %.3f", measure(sql, &online, &none, NULL, false).choice);
    printf(", \"devices\": %.3f", measure(sql, &online, &none, &usual, false).choice);
    printf(", \"lan\": %.3f", measure(sql, &online, &none, &on_lan, false).choice);
    printf(", \"spread\": %.3f", measure(sql, &online, &spread, NULL, false).choice);
    if (!str_empty(getenv("COVEY_SCRIPTLET"))) {
        const struct spent asked = measure(sql, &online, &none, NULL, true);
        printf(", \"scriptlet\": %.3f, \"first_word\": %.3f", asked.choice, asked.first_word);
    }
    puts("}");
    sql_close(sql);
    arena_clear(&arena);
    return 0;
}
