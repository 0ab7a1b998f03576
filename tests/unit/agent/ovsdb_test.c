/* The OVSDB client against Debian's ovsdb-server, and against a scripted server for what a real one never does. */
#include "server/lib/ovsdb/ovsdb.h"
#include "server/lib/ovsdb/ovsdb_messages.h"
#include "server/lib/ovsdb/ovsdb_values.h"

#include <poll.h>
#include <setjmp.h>
#include <signal.h>
#include <spawn.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>
#include <stdcountof.h>

#define SCHEMA "/usr/share/ovn/ovn-nb.ovsschema"
#define DATABASE "OVN_Northbound"

enum { SERVERS = 4, WAIT_MS_MAX = 60 * 1000, POLL_MS = 50, FILE_BYTES_MAX = 1 << 20 };

static char directory[] = "/tmp/covey-ovsdb-XXXXXX";
static struct arena arena;
static pid_t servers[SERVERS]; /* 0 is a standalone server; the others form a cluster */
static int tcp_port, ssl_port;

/* ---- servers ---- */

/* Runs a script in the test's directory, and returns its output. */
static const char *shell(const char *script)
{
    struct process_result result;
    const char *argv[] = {"sh", "-ec", arena_printf(&arena, "cd %s\n%s", directory, script), NULL};
    assert_int_equal(
        process_run(argv, (const char *const *)environ, NULL, FILE_BYTES_MAX, WAIT_MS_MAX, &result, ERROR_IGNORED),
        STATUS_OK);
    if (result.exit_code != 0) {
        fail_msg("%s: %s", script, result.err.data);
    }
    const char *output = arena_strdup(&arena, result.out.len > 0 ? result.out.data : "");
    process_result_free(&result);
    return output;
}

static const char *address_of(int server)
{
    return arena_printf(&arena, "unix:%s/%d.sock", directory, server);
}

static struct ovsdb *await_connection(const char *addresses)
{
    const struct ovsdb_target target = {.addresses = addresses, .database = DATABASE};
    struct error err = ERROR_INIT;
    struct ovsdb *db = NULL;
    for (const int64_t end = time_mono_ms() + WAIT_MS_MAX; ovsdb_connect(&target, &db, &err) != STATUS_OK;) {
        if (time_mono_ms() > end) {
            fail_msg("%s", err.text);
        }
        poll(NULL, 0, POLL_MS);
    }
    return db;
}

static void start_server(int server, const char *options)
{
    char *script = arena_printf(&arena,
                                "cd %s && exec setpriv --pdeathsig KILL ovsdb-server %d.db --remote=p%s -vconsole:off "
                                "-vsyslog:off --log-file=%d.log --unixctl=%d.ctl %s",
                                directory, server, address_of(server), server, server, options);
    assert_int_equal(posix_spawnp(&servers[server], "sh", NULL, NULL, (char *[]){"sh", "-c", script, NULL}, environ),
                     0);
}

static void kill_server(int server)
{
    if (servers[server] > 0) {
        kill(servers[server], SIGKILL);
        waitpid(servers[server], NULL, 0);
        servers[server] = 0;
    }
}

/* The kernel has chosen the ports, and the server logs them. */
static int await_port(const char *remote)
{
    return (int)strtol(shell(arena_printf(&arena,
                                          "until grep -q '%s: listening' 0.log; do sleep 0.05; done\n"
                                          "sed -n 's/.*%s: listening on port //p' 0.log",
                                          remote, remote)),
                       NULL, 10);
}

static int set_up(void **state)
{
    arena_init(&arena);
    signal(SIGPIPE, SIG_IGN);
    assert_non_null(mkdtemp(directory));
    setenv("OVS_RUNDIR", directory, 1);
    setenv("OVN_SYSCONFDIR", directory, 1);
    shell("new() { name=$1; shift; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 "
          "-subj /CN=$name -keyout $name.key -out $name.crt \"$@\"; }\n"
          "new ca; new other; new server -CA ca.crt -CAkey ca.key; new client -CA ca.crt -CAkey ca.key\n"
          "ovsdb-tool create 0.db " SCHEMA);
    start_server(0, "--remote=ptcp:0:127.0.0.1 --remote=pssl:0:127.0.0.2 -p server.key -c server.crt -C ca.crt");
    ovsdb_close(await_connection(address_of(0)));
    tcp_port = await_port("0:127.0.0.1");
    ssl_port = await_port("0:127.0.0.2");
    return 0;
}

static int tear_down(void **state)
{
    for (int i = 0; i < SERVERS; i++) {
        kill_server(i);
    }
    arena_clear(&arena);
    return dir_remove_all(directory, ERROR_IGNORED);
}

/* ---- transactions ---- */

static void expect_error(int status, const struct error *err, int code, const char *text)
{
    if (status != code || (int)err->code != code || strstr(err->text, text) == NULL) {
        fail_msg("expected %s with \"%s\", got %s: %s", status_name(code), text, status_name(status), err->text);
    }
}

static json_t *run(struct ovsdb *db, json_t *operations)
{
    struct error err = ERROR_INIT;
    json_t *results = NULL;
    if (ovsdb_transact(db, operations, &results, &err) != STATUS_OK) {
        fail_msg("%s", err.text);
    }
    return results;
}

static json_t *named(const char *name)
{
    return ovsdb_where("name", json_string(name));
}

static json_t *insert_switch(const char *name)
{
    return ovsdb_insert("Logical_Switch", NULL, json_pack("{s:s}", "name", name));
}

static size_t count_switches(struct ovsdb *db, const char *name)
{
    json_t *results = run(db, json_pack("[o]", ovsdb_select("Logical_Switch", named(name), "_uuid")));
    const size_t count = json_array_size(ovsdb_rows(results, 0));
    json_decref(results);
    return count;
}

static void rows_round_trip(void **state)
{
    static const char awkward[] = "a \"}{ \\\" \\ ü\n";
    struct ovsdb *db = await_connection(address_of(0));
    json_t *ids = ovsdb_map();
    json_t *ports = ovsdb_set();
    ovsdb_map_add(ids, "z", awkward);
    ovsdb_map_add(ids, "a", "");
    ovsdb_set_add(ports, ovsdb_named_uuid("port"));
    json_t *row = json_pack("{s:s, s:O, s:o}", "name", "one", "external_ids", ids, "ports", ports);
    json_t *results =
        run(db, json_pack("[ooo]", ovsdb_insert("Logical_Switch_Port", "port", json_pack("{s:s}", "name", "p")),
                          ovsdb_insert("Logical_Switch", NULL, row),
                          ovsdb_select("Logical_Switch", named("one"), "ports  external_ids copp acls")));
    const json_t *read = json_array_get(ovsdb_rows(results, 2), 0);
    assert_int_equal(json_object_size(read), 4);
    assert_int_equal(ovsdb_set_size(json_object_get(read, "ports")), 1);
    assert_string_equal(ovsdb_row_text(read, "ports"), ovsdb_row_text(json_array_get(results, 0), "uuid"));
    assert_null(ovsdb_row_text(read, "copp"));
    assert_string_equal(ovsdb_map_get(json_object_get(read, "external_ids"), "z"), awkward);
    assert_null(ovsdb_map_get(json_object_get(read, "external_ids"), ""));
    assert_true(ovsdb_equal(json_object_get(read, "external_ids"), ids));
    json_decref(results);

    json_decref(run(db, json_pack("[oo]",
                                  ovsdb_update("Logical_Switch", ovsdb_where_includes("external_ids", ids),
                                               json_pack("{s:s}", "name", "two")),
                                  ovsdb_mutate("Logical_Switch", NULL, "external_ids", "delete", json_string("z")))));
    assert_string_equal(shell("ovn-nbctl --db=unix:$PWD/0.sock get Logical_Switch two external_ids"), "{a=\"\"}\n");
    json_decref(run(db, json_pack("[o]", ovsdb_delete("Logical_Switch", named("two")))));
    assert_int_equal(count_switches(db, "two"), 0);
    ovsdb_close(db);
}

static void failed_transactions_change_nothing(void **state)
{
    struct ovsdb *db = await_connection(address_of(0));
    struct error err = ERROR_INIT;
    json_t *absent = ovsdb_wait("Logical_Switch", named("lost"), "name", json_array(), 0);
    expect_error(ovsdb_transact(db, json_pack("[oo]", insert_switch("lost"), absent), NULL, &err), &err, STATUS_ABORTED,
                 "\"wait\" on table \"Logical_Switch\"");
    json_t *unknown = ovsdb_insert("Address_Set", NULL, json_pack("{s:s}", "colour", "red"));
    expect_error(ovsdb_transact(db, json_pack("[ooo]", insert_switch("lost"), unknown, insert_switch("x")), NULL, &err),
                 &err, STATUS_FAILED_PRECONDITION, "unknown column");
    json_t *set = ovsdb_insert("Address_Set", NULL, json_pack("{s:s}", "name", "twice"));
    expect_error(ovsdb_transact(db, json_pack("[oOo]", insert_switch("lost"), set, set), NULL, &err), &err,
                 STATUS_FAILED_PRECONDITION, "constraint violation");
    assert_int_equal(count_switches(db, "lost"), 0);
    ovsdb_close(db);
}

static void a_late_reply_is_unknown(void **state)
{
    const struct ovsdb_target target = {.addresses = address_of(0), .database = DATABASE, .request_ms = 50};
    struct ovsdb *db = NULL;
    struct error err = ERROR_INIT;
    assert_int_equal(ovsdb_connect(&target, &db, &err), STATUS_OK);
    json_t *never =
        ovsdb_wait("Logical_Switch", named("never"), "name", json_pack("[{s:s}]", "name", "never"), WAIT_MS_MAX);
    const int status = ovsdb_transact(db, json_pack("[o]", never), NULL, &err);
    expect_error(status, &err, STATUS_UNKNOWN, "did not answer in time");
    expect_error(ovsdb_transact(db, json_array(), NULL, &err), &err, STATUS_UNAVAILABLE, "has failed");
    ovsdb_close(db);
}

/* Larger than the buffers of sockets and TLS records, in both directions. */
static void exchange_large_row(struct ovsdb *db)
{
    char *name = xcalloc(1, 2 * FILE_BYTES_MAX + 1);
    memset(name, '}', 2UL * FILE_BYTES_MAX);
    json_t *results =
        run(db, json_pack("[ooo]", insert_switch(name), ovsdb_select("Logical_Switch", named(name), "name"),
                          ovsdb_delete("Logical_Switch", NULL)));
    assert_true(str_eq(ovsdb_row_text(json_array_get(ovsdb_rows(results, 1), 0), "name"), name));
    json_decref(results);
    free(name);
    ovsdb_close(db);
}

/* ---- connections ---- */

static void expect_refusal(struct ovsdb_target target, const char *text)
{
    struct ovsdb *db = NULL;
    struct error err = ERROR_INIT;
    target.database = target.database != NULL ? target.database : DATABASE;
    expect_error(ovsdb_connect(&target, &db, &err), &err, STATUS_UNAVAILABLE, text);
    assert_null(db);
    assert_null(strstr(err.text, "PRIVATE KEY"));
}

static void addresses_are_tried_in_turn(void **state)
{
    static const char *const bad[][2] = {{"", "No address"},
                                         {"ptcp:6641", "must start with"},
                                         {"unix:", "path of a socket"},
                                         {"tcp:", "host and a port"},
                                         {"tcp:[::1", "host and a port"},
                                         {"tcp:[::1]1", "host and a port"},
                                         {"tcp:::1", "host and a port"},
                                         {"tcp:127.0.0.1:65536", "host and a port"}};
    for (size_t i = 0; i < countof(bad); i++) {
        expect_refusal((struct ovsdb_target){.addresses = bad[i][0]}, bad[i][1]);
    }
    const char *dead = arena_printf(&arena, "unix:%s/a, unix:%s/b", directory, directory);
    /* Either may come first, because lists with the same hash share their starting position. */
    expect_refusal((struct ovsdb_target){.addresses = dead}, "/a: Failed to connect");
    expect_refusal((struct ovsdb_target){.addresses = dead}, "/b: Failed to connect");
    expect_refusal((struct ovsdb_target){.addresses = dead}, "Failed to connect: No such file or directory; unix:");
    expect_refusal((struct ovsdb_target){.addresses = address_of(0), .database = "OVN_Southbound"}, "does not have");
    exchange_large_row(await_connection(arena_printf(&arena, "%s,tcp:[127.0.0.1]:%d", dead, tcp_port)));
}

static void tls_checks_both_sides(void **state)
{
    const struct ovsdb_target good = {.addresses = arena_printf(&arena, "ssl:127.0.0.2:%d", ssl_port),
                                      .database = DATABASE,
                                      .ca_cert = shell("cat other.crt ca.crt"),
                                      .client_cert = shell("cat client.crt"),
                                      .client_key = shell("cat client.key")};
    struct ovsdb_target target = good;
    struct ovsdb *db = NULL;
    assert_int_equal(ovsdb_connect(&good, &db, ERROR_IGNORED), STATUS_OK);
    exchange_large_row(db);
    target.ca_cert = shell("cat other.crt");
    expect_refusal(target, "certificate is not trusted");
    target.ca_cert = "text";
    expect_refusal(target, "CA certificate is not valid");
    target = good;
    target.client_key = shell("cat other.key");
    expect_refusal(target, "client key is not");
    target.client_cert = shell("cat other.crt");
    expect_refusal(target, "TLS failed");
    target = good;
    target.addresses = arena_printf(&arena, "ssl:127.0.0.1:%d", tcp_port);
    expect_refusal(target, "TLS failed");

    expect_refusal((struct ovsdb_target){.addresses = good.addresses}, "/ovn/ovn-central.crt");
    shell("mkdir ovn; cp ca.crt ovn/ovn-central.crt; cp client.crt ovn/cert_host; cp client.key ovn/key_host");
    ovsdb_close(await_connection(good.addresses));
}

/* The server at the other end of this process's only connection. */
static int find_peer(void)
{
    for (int fd = 0; fd < 256; fd++) {
        struct sockaddr_un peer = {0};
        socklen_t size = sizeof peer;
        if (getpeername(fd, (struct sockaddr *)&peer, &size) == 0 && str_prefix(peer.sun_path, directory)) {
            return peer.sun_path[strlen(directory) + 1] - '0';
        }
    }
    return -1;
}

static bool leads(int server)
{
    return strstr(shell(arena_printf(&arena, "ovs-appctl -t $PWD/%d.ctl cluster/status " DATABASE, server)),
                  "Role: leader") != NULL;
}

/* Leadership may move at any moment on a loaded machine, so this tries until the client and the servers agree. Each
 * attempt lists the addresses in a new way, so that the client does not remember the leader. */
static int await_leader(void)
{
    static int attempts;
    for (const int64_t end = time_mono_ms() + WAIT_MS_MAX; time_mono_ms() < end; poll(NULL, 0, POLL_MS)) {
        struct ovsdb *db = await_connection(
            arena_printf(&arena, "%s,%s,%*s%s", address_of(3), address_of(1), attempts++, "", address_of(2)));
        const int peer = find_peer();
        ovsdb_close(db);
        if (leads(peer)) {
            return peer;
        }
    }
    fail_msg("the client never chose the leader");
    return 0;
}

static void expect_survey(int leader, int dead)
{
    struct ovsdb_server *list = NULL;
    struct ovsdb_target target = {.addresses = address_of(leader), .database = DATABASE};
    assert_int_equal(ovsdb_survey(&target, &arena, &list), 0);
    target.addresses = arena_printf(&arena, "%s,%s,%s", address_of(0), address_of(dead), address_of(leader));
    assert_int_equal(ovsdb_survey(&target, &arena, &list), 3);
    assert_true(list[0].serves);
    assert_string_equal(list[0].cluster, "");
    assert_string_equal(list[1].address, address_of(dead));
    assert_false(list[1].serves);
    assert_null(list[1].cluster);
    assert_true(list[2].serves);
    assert_string_equal(arena_printf(&arena, "%s\n", list[2].cluster), shell("ovsdb-tool db-cid 1.db"));
}

static void a_cluster_is_reached_through_its_leader(void **state)
{
    shell("ovsdb-tool create-cluster 1.db " SCHEMA " unix:$PWD/1.raft\n"
          "for i in 2 3; do ovsdb-tool join-cluster $i.db " DATABASE " unix:$PWD/$i.raft unix:$PWD/1.raft; done");
    start_server(2, "");
    shell("until [ -S 2.ctl ] && [ -S 2.sock ]; do sleep 0.05; done");
    expect_refusal((struct ovsdb_target){.addresses = address_of(2)}, "disconnected from its cluster");
    start_server(1, "");
    ovsdb_close(await_connection(address_of(2))); /* A follower serves if no leader is listed. */
    start_server(3, "");
    ovsdb_close(await_connection(address_of(3)));
    const int first = await_leader(); /* It is the founder, which is listed neither first nor last. */
    kill_server(first);
    const int second = await_leader();
    assert_int_not_equal(first, second);
    struct ovsdb *db = await_connection(address_of(second));
    assert_int_equal(count_switches(db, "none"), 0);
    ovsdb_close(db);
    expect_survey(second, first);
}

/* ---- a scripted server ---- */

struct script {
    int listener;
    struct buf received;
};

static void read_until(int fd, struct buf *received, const char *text)
{
    char bytes[256];
    for (ssize_t got = 0;
         (received->len == 0 || strstr(received->data, text) == NULL) && (got = read(fd, bytes, sizeof bytes)) > 0;) {
        buf_add(received, bytes, (size_t)got);
    }
}

/* Sends an echo request and a notification before its reply, and closes the connection during the second request. */
static void *serve_script(void *ud)
{
    struct script *script = ud;
    const int fd = accept(script->listener, NULL, NULL);
    read_until(fd, &script->received, "_Server");
    dprintf(fd,
            "{\"id\":\"echo\",\"method\":\"echo\",\"params\":[7]} {\"id\":null,\"method\":\"update\",\"params\":[]}");
    read_until(fd, &script->received, "\"error\"");
    dprintf(fd, "{\"id\":1,\"error\":null,\"result\":[{\"rows\":[{\"connected\":true,\"leader\":true}]}]}");
    read_until(fd, &script->received, "\"insert\"");
    close(fd);
    return NULL;
}

static void echoes_are_answered_and_a_lost_reply_is_unknown(void **state)
{
    struct script script = {.listener = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0)};
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    struct error err = ERROR_INIT;
    pthread_t thread;
    snprintf(address.sun_path, sizeof address.sun_path, "%s/9.sock", directory);
    assert_int_equal(bind(script.listener, (struct sockaddr *)&address, sizeof address), 0);
    assert_int_equal(listen(script.listener, 1), 0);
    assert_int_equal(pthread_create(&thread, NULL, serve_script, &script), 0);
    struct ovsdb *db = await_connection(address_of(9));
    assert_int_equal(ovsdb_transact(db, json_pack("[o]", insert_switch("s")), NULL, &err), STATUS_UNKNOWN);
    pthread_join(thread, NULL);
    assert_non_null(strstr(script.received.data, "{\"id\":\"echo\",\"result\":[7],\"error\":null}"));
    ovsdb_close(db);
    close(script.listener);
    buf_free(&script.received);
}

/* ---- without a server ---- */

/* Feeds the text byte by byte, and returns the status of the last call. */
static int read_messages(const char *text, size_t bytes_max, size_t *count)
{
    struct ovsdb_reader reader = {.bytes_max = bytes_max};
    int status = STATUS_OK;
    *count = 0;
    for (const char *at = text; *at != '\0' && status == STATUS_OK; at++) {
        json_t *message = NULL;
        buf_add(&reader.bytes, at, 1);
        status = ovsdb__next_message(&reader, &message, ERROR_IGNORED);
        *count += message != NULL;
        json_decref(message);
    }
    buf_free(&reader.bytes);
    return status;
}

static void messages_are_split_and_limited(void **state)
{
    size_t count = 0;
    assert_int_equal(read_messages("{\"a\":\"}\\\"\\\\\"}\n{\"b\":[{}]}{\"c\":", 20, &count), STATUS_OK);
    assert_int_equal(count, 2);
    assert_int_equal(read_messages("{\"a\":12}", 8, &count), STATUS_OK);
    assert_int_equal(read_messages("{\"a\":123}", 8, &count), STATUS_RESOURCE_EXHAUSTED);
    assert_int_equal(read_messages("HTTP/1.1 400", 20, &count), STATUS_UNAVAILABLE);
    assert_int_equal(read_messages("{a}", 20, &count), STATUS_UNAVAILABLE);
}

static void values_compare_by_content(void **state)
{
    static const struct {
        const char *a, *b;
        bool equal;
    } cases[] = {{"\"x\"", "[\"set\",[\"x\"]]", true},
                 {"[\"uuid\",\"u\"]", "[\"set\",[[\"uuid\",\"u\"]]]", true},
                 {"[\"set\",[1,2,3]]", "[\"set\",[3,1,2]]", true},
                 {"[\"map\",[[\"a\",\"1\"],[\"b\",\"2\"]]]", "[\"map\",[[\"b\",\"2\"],[\"a\",\"1\"]]]", true},
                 {"[\"map\",[[\"a\",\"1\"],[\"b\",\"2\"]]]", "[\"map\",[[\"b\",\"1\"],[\"a\",\"2\"]]]", false},
                 {"[\"set\",[1,2]]", "[\"set\",[1,\"2\"]]", false},
                 {"\"\"", "[\"set\",[]]", false},
                 {"true", "false", false}};
    for (size_t i = 0; i < countof(cases); i++) {
        json_t *a = json_loads(cases[i].a, JSON_DECODE_ANY, NULL);
        json_t *b = json_loads(cases[i].b, JSON_DECODE_ANY, NULL);
        assert_true(a != NULL && b != NULL);
        assert_int_equal(ovsdb_equal(a, b), cases[i].equal);
        assert_int_equal(ovsdb_equal(b, a), cases[i].equal);
        json_decref(a);
        json_decref(b);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(rows_round_trip),
                                       cmocka_unit_test(failed_transactions_change_nothing),
                                       cmocka_unit_test(a_late_reply_is_unknown),
                                       cmocka_unit_test(addresses_are_tried_in_turn),
                                       cmocka_unit_test(tls_checks_both_sides),
                                       cmocka_unit_test(a_cluster_is_reached_through_its_leader),
                                       cmocka_unit_test(echoes_are_answered_and_a_lost_reply_is_unknown),
                                       cmocka_unit_test(messages_are_split_and_limited),
                                       cmocka_unit_test(values_compare_by_content)};
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
