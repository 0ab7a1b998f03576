/* A filtered NIC without an address gets a free one from the network's ranges, and keeps it. Needs no root. */
#include "server/agent/network/network_private.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
/* clang-format off */
#include <cmocka.h>
/* clang-format on */
#include <stdlib.h>
#include <sys/stat.h>

static struct arena arena;
static struct error err;
static char folder[] = "/tmp/covey-addresses-XXXXXX";

static void write_file(const char *name, const char *text)
{
    struct error failed = ERROR_INIT;
    assert_int_equal(file_write_atomic(arena_printf(&arena, "%s/%s", folder, name), text, strlen(text), 0644, &failed),
                     STATUS_OK);
}

static char *named[] = {(char *)"10.9.0.2", (char *)"10.9.0.4"}; /* fixed addresses of instances on other members */
static size_t named_count;

/* The address for eth0 of c1 (00:16:3e:00:00:01) in a network with these ranges; "" after an error. */
static const char *found(const char *ranges, const char *network, bool ipv6, bool keep)
{
    struct device_option config[] = {
        {"ipv4.address", "10.9.0.1/24"}, {"ipv6.address", "fd00:9::1/64"}, {"ipv4.dhcp.ranges", ranges}};
    struct network bridge = {.name = (char *)"br0",
                             .driver = &bridge_driver,
                             .config = config,
                             .count = ranges != NULL ? 3 : 2,
                             .dir = folder};
    struct networks networks = {.lock = PTHREAD_MUTEX_INITIALIZER};
    struct host host = {.networks = &networks};
    const struct nic_wish wish = {"c1", "eth0", network, "00:16:3e:00:00:01", keep, named, named_count};
    char *out = NULL;
    err = (struct error)ERROR_INIT;
    HASH_ADD_KEYPTR(hh, networks.all, bridge.name, strlen(bridge.name), &bridge);
    int status = networks__find_address(&host, &wish, ipv6, &arena, &out, &err);
    HASH_DEL(networks.all, &bridge);
    return status == STATUS_OK ? out : "";
}

static void test_addresses(void **state)
{
    (void)state;
    assert_string_equal(found(NULL, "br0", false, false), "10.9.0.2");
    named_count = 2;
    assert_string_equal(found(NULL, "br0", false, false), "10.9.0.3");
    named_count = 0;
    write_file("dnsmasq.hosts/c2.eth0", "00:16:3e:00:00:02,10.9.0.2,c2\n");
    write_file("dnsmasq.leases", "0 00:16:3e:00:00:03 10.9.0.3 c3 *\n");
    assert_string_equal(found(NULL, "br0", false, false), "10.9.0.4");
    assert_string_equal(found("10.9.0.2-10.9.0.3, 10.9.0.7-10.9.0.8", "br0", false, true), "10.9.0.7");
    assert_string_equal(found(NULL, "br0", false, false), "10.9.0.7"); /* it was kept */
    assert_string_equal(found("10.9.0.1-10.9.0.4", "br0", false, false), "10.9.0.4");
    assert_string_equal(found("10.9.0.1-10.9.0.3", "br0", false, false), "");
    assert_non_null(strstr(err.text, "Network \"br0\" has no free address for device \"eth0\""));
    write_file("dnsmasq.leases", "0 00:16:3e:00:00:01 10.9.0.99 c1 *\n");
    write_file("dnsmasq.hosts/c1.eth0", "00:16:3e:00:00:01,c1\n");
    assert_string_equal(found(NULL, "br0", false, false), "10.9.0.99"); /* by DHCP */
    assert_string_equal(found(NULL, "br0", true, false), "fd00:9::216:3eff:fe00:1");
    assert_string_equal(found(NULL, "br1", false, false), "");
    assert_non_null(strstr(err.text, "IPv4 filtering requires a manually specified ipv4.address"));
}

static int set_up(void **state)
{
    (void)state;
    arena_init(&arena);
    return mkdtemp(folder) != NULL ? mkdir(arena_printf(&arena, "%s/dnsmasq.hosts", folder), 0755) : -1;
}

static int tear_down(void **state)
{
    (void)state;
    int status = dir_remove_all(folder, ERROR_IGNORED);
    arena_clear(&arena);
    return status == STATUS_OK ? 0 : -1;
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_addresses)};
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
