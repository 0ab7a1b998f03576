/* The pure parts of the OVN reconciler: matches, wanted rows, their difference to stored ones, and the marks. */
#include "server/core/base/daemon.h"
#include "server/lib/ovsdb/ovsdb_values.h"
#include "server/services/ovn/inventory.h"
#include "server/services/ovn/marks.h"
#include "server/services/ovn/match.h"
#include "server/services/ovn/stall.h"
#include "server/services/ovn/withdrawals.h"

#include <setjmp.h>
#include <stdlib.h>

#include <cmocka.h>
#include <stdcountof.h>

#define CLUSTER "0123abcd-0000-4000-8000-000000000000"
#define P "covey_0123abcd_net7"

struct daemon *the_daemon;

static struct arena arena;
static struct logical_network network;
static struct ovn_rows rows;

static int set_up(void **state)
{
    static struct ovn_acl acls[] = {{.id = 3, .name = "db"}, {.id = 4, .name = "web"}};
    static const struct logical_network other = {.id = 9};
    static struct ovn_peer peers[] = {{.name = "friend", .target = &other}};
    arena_init(&arena);
    network = (struct logical_network){.arena = &arena, .cluster = CLUSTER, .id = 7, .name = "net", .uplink = 1};
    network.acls = acls;
    network.acl_count = 2;
    network.peers = peers;
    settings_set(&network.config, "bridge.hwaddr", "0a:00:00:00:00:01", &arena);
    settings_set(&network.config, "ipv4.address", "10.0.0.1/24", &arena);
    settings_set(&network.config, "volatile.network.ipv4.address", "192.0.2.10", &arena);
    settings_set(&network.uplink_config, "ipv4.gateway", "192.0.2.1/24", &arena);
    logical_network_complete(&network);
    ovn_rows_init(&rows);
    return 0;
}

static int tear_down(void **state)
{
    ovn_rows_clear(&rows);
    arena_clear(&arena);
    return 0;
}

/* ---- matches ---- */

/* Takes over the rule. Returns "never" or "invalid" if there is no match. */
static const char *match_of(json_t *rule)
{
    struct buf out = {0};
    bool possible = false;
    json_t *subjects = json_object();
    const int status = ovn_match_rule(&network, rule, &out, &possible, subjects, ERROR_IGNORED);
    const char *text = status != STATUS_OK ? "invalid" : !possible ? "never" : arena_strdup(&arena, out.data);
    buf_free(&out);
    json_decref(subjects);
    json_decref(rule);
    return text;
}

static const char *match_field(const char *protocol, const char *field, const char *value)
{
    return match_of(json_pack("{s:s,s:s}", "protocol", protocol, field, value));
}

static void protocols_and_ports(void **state)
{
    assert_string_equal(match_of(json_object()), " && ip");
    assert_string_equal(match_field("tcp", "destination_port", "22,80,1000-2000"),
                        " && tcp && ((1000 <= tcp.dst <= 2000) || tcp.dst == {22, 80})");
    assert_string_equal(match_field("udp", "source_port", "053"), " && udp && (udp.src == {53})");
    assert_string_equal(match_of(json_pack("{s:s,s:s,s:s}", "protocol", "icmp6", "icmp_type", "1", "icmp_code", "0")),
                        " && icmp6 && icmp6.type == 1 && icmp6.code == 0");
}

static void subjects(void **state)
{
    network.peer_count = 1;
    assert_string_equal(match_field("", "source", "10.0.0.9/8,fd00::1,::ffff:1.2.3.4,10.1.0.1-10.1.0.5"),
                        " && ip && ((10.1.0.1 <= ip4.src <= 10.1.0.5) || ip4.src == {10.0.0.0/8, 1.2.3.4} ||"
                        " ip6.src == {fd00::1})");
    assert_string_equal(match_field("", "destination", "web,gone"),
                        " && ip && (ip4.dst == $" P "_acl4_ip4 || ip6.dst == $" P "_acl4_ip6)");
    assert_string_equal(match_field("", "source", "@external"), " && ip && (eth.src == 0a:00:00:00:00:01)");
    assert_string_equal(match_field("", "source", "@net/friend"),
                        " && ip && (ip4.src == $" P "_peer9_ip4 || ip6.src == $" P "_peer9_ip6)");
    /* Without its subjects, these rules would match everything. */
    const char *const absent[] = {"gone", "@net/pending", "@other/friend", ","};
    for (size_t i = 0; i < countof(absent); i++) {
        assert_string_equal(match_field("", "source", absent[i]), "never");
    }
}

static void text_never_reaches_a_match(void **state)
{
    const char *const texts[] = {"1)||(1", "1||1", "\"", "10.0.0.1/*", "$set", "1;drop", "80//", "1}"};
    for (size_t i = 0; i < countof(texts); i++) {
        assert_string_equal(match_field("", "source", texts[i]), "invalid");
        assert_string_equal(match_field("tcp", "destination_port", texts[i]), "invalid");
        assert_string_equal(match_field("icmp4", "icmp_type", texts[i]), "invalid");
        assert_string_equal(match_field(texts[i], "description", ""), "invalid");
    }
    settings_set(&network.config, "dns.search", "a.example,b\");drop;/*,c.example", &arena);
    ovn_want_topology(&network, &rows);
    const json_t *options = json_object_get(ovn_rows_get(&rows, OVN_DHCP, "ip4"), "options");
    assert_string_equal(ovsdb_map_get(options, "domain_search_list"), "\"a.example,c.example\"");
}

/* ---- wanted rows ---- */

static void add_port(const char *key, const char *value)
{
    network.ports = arena_alloc(&arena, sizeof *network.ports);
    network.ports[0] = (struct logical_port){.id = 5, .instance = "c1", .hwaddr = "00:16:3e:00:00:05"};
    network.port_count = 1;
    assert_int_equal(address_parse("10.0.0.5", &network.ports[0].addresses[FAMILY_IPV4]), 0);
    settings_set(&network.ports[0].options, key, value, &arena);
}

static void external_routes_follow_the_ingress_mode(void **state)
{
    add_port("ipv4.routes.external", "203.0.113.0/25");
    assert_int_equal(ovn_want_ports(&network, &rows, ERROR_IGNORED), STATUS_FAILED_PRECONDITION);
    ovn_rows_clear(&rows);
    ovn_rows_init(&rows);
    settings_set(&network.uplink_config, "ovn.ingress_mode", "routed", &arena);
    assert_int_equal(ovn_want_ports(&network, &rows, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(json_object_size(rows.tables[OVN_NAT]), 0);
    assert_int_equal(json_object_size(rows.tables[OVN_ROUTE]), 1);
    assert_string_equal(ovsdb_row_text(ovn_rows_get(&rows, OVN_SWITCH_PORT, "nic5"), "port_security"),
                        "00:16:3e:00:00:05 10.0.0.5 203.0.113.0/25");

    settings_set(&network.uplink_config, "ovn.ingress_mode", NULL, &arena);
    add_port("ipv4.routes.external", "203.0.113.4/30");
    assert_int_equal(ovn_want_ports(&network, &rows, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(json_object_size(rows.tables[OVN_NAT]),
                     5); /* Without NAT, the NIC's own address is outside too. */
}

static void listen_ports_map_to_target_ports(void **state)
{
    struct ovn_listener balancer = {"2001:db8::1",
                                    "{\"backends\": [{\"name\": \"same\", \"target_address\": \"fd00::1\"},"
                                    " {\"name\": \"one\", \"target_address\": \"fd00::2\", \"target_port\": \"9\"},"
                                    " {\"name\": \"each\", \"target_address\": \"fd00::3\", \"target_port\": \"5,7\"}],"
                                    " \"ports\": [{\"protocol\": \"udp\", \"listen_port\": \"80-81\", "
                                    "\"target_backend\": [\"same\", \"one\", \"each\"]}]}",
                                    true};
    network.listeners = &balancer;
    network.listener_count = 1;
    assert_int_equal(ovn_want_balancers(&network, &rows, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(json_object_size(rows.tables[OVN_BALANCER]), 1);
    const json_t *vips = json_object_get(ovn_rows_get(&rows, OVN_BALANCER, "2001:db8::1-udp"), "vips");
    assert_string_equal(ovsdb_map_get(vips, "[2001:db8::1]:80"), "[fd00::1]:80,[fd00::2]:9,[fd00::3]:5");
    assert_string_equal(ovsdb_map_get(vips, "[2001:db8::1]:81"), "[fd00::1]:81,[fd00::2]:9,[fd00::3]:7");
}

/* Takes `withdrawn`. */
static void assert_targets(json_t *withdrawn, const char *expected)
{
    struct ovn_listener balancer = {
        "203.0.113.1",
        "{\"backends\": [{\"name\": \"a\", \"target_address\": \"10.0.0.2\"},"
        " {\"name\": \"b\", \"target_address\": \"10.0.0.3\"}], \"ports\":"
        " [{\"protocol\": \"tcp\", \"listen_port\": \"80\", \"target_backend\": [\"a\", \"b\"]}]}",
        true};
    struct logical_network copy = network;
    struct ovn_rows wanted;
    copy.listeners = &balancer;
    copy.listener_count = 1;
    copy.withdrawn = withdrawn;
    ovn_rows_init(&wanted);
    assert_int_equal(ovn_want_balancers(&copy, &wanted, ERROR_IGNORED), STATUS_OK);
    const json_t *vips = json_object_get(ovn_rows_get(&wanted, OVN_BALANCER, "203.0.113.1-tcp"), "vips");
    assert_string_equal(ovsdb_map_get(vips, "203.0.113.1:80"), expected);
    const json_t *draining = ovn_rows_get(&wanted, OVN_BALANCER, "203.0.113.1-draining");
    if (json_integer_value(json_object_get(withdrawn, "10.0.0.3")) == OVN_BACKEND_DRAINING) {
        assert_string_equal(ovsdb_map_get(json_object_get(draining, "vips"), "127.0.0.1:80"), "10.0.0.3:80");
    } else {
        assert_null(draining);
    }
    ovn_rows_clear(&wanted);
    json_decref(withdrawn);
}

static void a_port_keeps_its_best_backends(void **state)
{
    assert_targets(json_pack("{s:i}", "10.0.0.3", OVN_BACKEND_DRAINING), "10.0.0.2:80");
    assert_targets(json_pack("{s:i,s:i}", "10.0.0.2", OVN_BACKEND_AWAITED, "10.0.0.3", OVN_BACKEND_DRAINING),
                   "10.0.0.3:80");
    assert_targets(json_pack("{s:i,s:i}", "10.0.0.2", OVN_BACKEND_AWAITED, "10.0.0.3", OVN_BACKEND_AWAITED),
                   "10.0.0.2:80,10.0.0.3:80");
}

static json_int_t priority_of(const char *chassis)
{
    ovn_want_topology(&network, &rows);
    return json_integer_value(json_object_get(ovn_rows_get(&rows, OVN_CHASSIS, chassis), "priority"));
}

static void gateways_are_spread_and_stable(void **state)
{
    struct ovn_gateway gateways[] = {{1, "a", true}, {2, "b", true}, {3, "evacuated", false}};
    int first_wins = 0;
    network.gateways = gateways;
    for (network.id = 1; network.id <= 40; network.id++) {
        logical_network_complete(&network);
        network.gateway_count = 1;
        const json_int_t alone = priority_of("a");
        network.gateway_count = 3;
        assert_int_equal(priority_of("a"), alone);
        assert_in_range(alone, priority_of("evacuated") + 1, 32767);
        first_wins += alone > priority_of("b");
    }
    assert_in_range(first_wins, 10, 30);
}

static void internal_routes_stay_in_their_project(void **state)
{
    add_port("ipv4.routes", "0.0.0.0/1");
    assert_int_equal(ovn_want_ports(&network, &rows, ERROR_IGNORED), STATUS_OK);
    assert_string_equal(ovsdb_row_text(ovn_rows_get(&rows, OVN_NAT, "5 snat 0.0.0.0/1"), "external_ip"), "192.0.2.10");
    for (int64_t project = 0; project < 2; project++) {
        json_t *subnets = logical_network_subnets(&network, &(struct logical_network){.project = project}, FAMILY_IPV4);
        assert_non_null(json_object_get(subnets, "10.0.0.0/24"));
        assert_int_equal(json_object_get(subnets, "0.0.0.0/1") != NULL, project == network.project);
        json_decref(subnets);
    }
}

/* ---- the difference ---- */

static void a_nic_alone_needs_its_switch(void **state)
{
    const int64_t nic = 5;
    const struct ovn_scope scope = {CLUSTER, 7, &nic, 1};
    struct ovn_stored nothing;
    ovn_stored_init(&nothing, NULL, NULL);
    add_port("user.a", "b");
    assert_int_equal(ovn_want_ports(&network, &rows, ERROR_IGNORED), STATUS_OK);
    assert_null(ovn_rows_difference(&scope, &nothing, &rows));

    ovn_want_topology(&network, &rows);
    json_t *operations = ovn_rows_difference(&(struct ovn_scope){.cluster = CLUSTER, .network = 7}, &nothing, &rows);
    assert_string_equal(ovsdb_row_text(json_array_get(operations, 0), "op"), "wait");
    json_decref(operations);
    ovn_stored_clear(&nothing);
}

/* ---- the inventory ---- */

/* An array with the one address set of a network. */
static json_t *address_sets(int id, const char *fence)
{
    json_t *ids = ovsdb_map();
    ovsdb_map_add(ids, "covey-network", arena_printf(&arena, "%d", id));
    if (fence != NULL) {
        ovsdb_map_add(ids, "covey-change", fence);
    }
    const char *uuid = arena_printf(&arena, "%08d-0000-4000-8000-000000000000", id);
    return json_pack("[{s:o,s:o}]", "_uuid", ovsdb_uuid(uuid), "external_ids", ids);
}

/* Takes over the rows that the server returns now. */
static enum ovn_listing listing_of(const struct ovn_inventory *inventory, int64_t id, json_t *sets)
{
    struct ovn_stored stored;
    json_t *selects = ovn_inventory_select(inventory, id);
    json_t *results = json_pack("[{s:o}]", "rows", sets);
    ovn_stored_init(&stored, selects, results);
    const enum ovn_listing listing = ovn_inventory_check(inventory, id, &stored);
    ovn_stored_clear(&stored);
    json_decref(results);
    json_decref(selects);
    return listing;
}

static void the_fence_reveals_an_outdated_inventory(void **state)
{
    struct ovn_inventory inventory = {0};
    for (int id = 9; id > 0; id -= 2) {
        json_t *sets = address_sets(id, id == 1 ? NULL : "before");
        ovn_inventory_add(&inventory, OVN_ADDRESS_SET, sets);
        json_decref(sets);
    }
    ovn_inventory_complete(&inventory);
    for (int id = 3; id <= 9; id += 2) {
        assert_int_equal(listing_of(&inventory, id, address_sets(id, "before")), LISTING_CURRENT);
        assert_int_equal(listing_of(&inventory, id, address_sets(id, "after")), LISTING_OUTDATED);
        assert_int_equal(listing_of(&inventory, id + 1, json_array()), LISTING_UNFENCED);
    }
    assert_int_equal(listing_of(&inventory, 1, address_sets(1, NULL)), LISTING_CURRENT);
    assert_int_equal(listing_of(&inventory, 1, address_sets(1, "after")), LISTING_OUTDATED);
    assert_int_equal(listing_of(&inventory, 1, json_array()), LISTING_OUTDATED);
    ovn_inventory_clear(&inventory);
}

/* ---- marks ---- */

static void mark_nic(struct ovn_marks *marks, int64_t id, int64_t nic)
{
    ovn_marks_add(marks, (struct ovn_mark){.kind = MARK_NETWORK, .id = id, .nics = {nic}, .nic_count = 1});
}

static void marks_merge_and_overtake_routine_ones(void **state)
{
    struct ovn_marks marks = {0};
    ovn_marks_add(&marks, (struct ovn_mark){.kind = MARK_NETWORK, .id = 1, .routine = true});
    for (int64_t nic = 1; nic <= OVN_SCOPE_NICS_MAX + 1; nic++) {
        mark_nic(&marks, 2, 1 + nic % 2);
        mark_nic(&marks, 3, nic);
    }
    const size_t expected[][2] = {{2, 2}, {3, 0}, {1, 0}};
    for (size_t i = 0; i < 3; i++) {
        assert_true(ovn_marks_take(&marks, 0));
        assert_int_equal(marks.running.id, expected[i][0]);
        assert_int_equal(marks.running.nic_count, expected[i][1]);
        ovn_marks_finish(&marks, NULL, false, 0);
    }
    assert_false(ovn_marks_take(&marks, 0));
    free(marks.items);
}

static void a_waiter_gets_the_outcome_of_a_later_attempt(void **state)
{
    struct ovn_marks marks = {0};
    const char *failure = NULL;
    mark_nic(&marks, 1, 1);
    assert_true(ovn_marks_take(&marks, 0));
    ovn_marks_finish(&marks, "first", true, 0);
    assert_false(ovn_marks_due(&marks, OVN_RETRY_MS_MIN - 1));

    const uint64_t ticket = ++marks.events;
    assert_false(ovn_marks_await(&marks, 2, ticket, &failure));
    assert_true(ovn_marks_await(&marks, 1, ticket, &failure));
    assert_null(failure);
    assert_true(ovn_marks_take(&marks, 0));
    ovn_marks_finish(&marks, "second", true, 0);
    assert_true(ovn_marks_await(&marks, 1, ticket, &failure));
    assert_string_equal(failure, "second");

    assert_true(ovn_marks_take(&marks, OVN_RETRY_MS_MAX));
    mark_nic(&marks, 1, 2);
    ovn_marks_finish(&marks, NULL, false, 0);
    assert_false(ovn_marks_await(&marks, 1, ticket, &failure)); /* The later change is not its concern. */
    assert_null(ovn_marks_failure(&marks));
    free(marks.items);
}

static void a_mark_that_times_out_starves_no_other(void **state)
{
    struct ovn_marks marks = {0};
    mark_nic(&marks, 1, 1);
    mark_nic(&marks, 2, 1);
    assert_true(ovn_marks_take(&marks, 0));
    ovn_marks_finish(&marks, "timeout", true, 0);
    for (int64_t id = 2; id > 0; id--) {
        assert_true(ovn_marks_take(&marks, OVN_RETRY_MS_MAX));
        assert_int_equal(marks.running.id, id);
        ovn_marks_finish(&marks, NULL, false, 0);
    }
    free(marks.items);
}

static void slowness_is_no_stall(void **state)
{
    struct ovn_stall stall = {0};
    int64_t now_ms = 0;
    for (int i = 0; i < 100; i++) { /* It is always behind, and advances every 50 seconds. */
        ovn_stall_observe(&stall, i / 5, true, now_ms += 10000);
        assert_false(stall.stalled);
    }
    for (int i = 0; i < 100; i++) { /* It has nothing to do. */
        ovn_stall_observe(&stall, 20, false, now_ms += 10000);
        assert_false(stall.stalled);
    }
    for (int i = 1; i < OVN_STALL_READINGS; i++) { /* The machine is paused between the readings. */
        ovn_stall_observe(&stall, 20, true, now_ms += OVN_STALL_MS);
        assert_false(stall.stalled);
    }
    for (int i = 0; i < 100; i++) { /* The readings come in a burst. */
        ovn_stall_observe(&stall, 21, true, now_ms);
        assert_false(stall.stalled);
    }
    ovn_stall_observe(&stall, 21, true, now_ms += OVN_STALL_MS);
    assert_true(stall.stalled);
    ovn_stall_observe(&stall, 22, true, now_ms);
    assert_false(stall.stalled);
}

int main(void)
{
#define TEST(function) cmocka_unit_test_setup_teardown(function, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        TEST(protocols_and_ports),
        TEST(subjects),
        TEST(slowness_is_no_stall),
        TEST(text_never_reaches_a_match),
        TEST(external_routes_follow_the_ingress_mode),
        TEST(listen_ports_map_to_target_ports),
        TEST(a_port_keeps_its_best_backends),
        TEST(gateways_are_spread_and_stable),
        TEST(internal_routes_stay_in_their_project),
        TEST(a_mark_that_times_out_starves_no_other),
        TEST(a_nic_alone_needs_its_switch),
        TEST(the_fence_reveals_an_outdated_inventory),
        TEST(marks_merge_and_overtake_routine_ones),
        TEST(a_waiter_gets_the_outcome_of_a_later_attempt),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
