/* Hardware found in a copy of /sys. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka wants the four above first */
#include <cmocka.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "server/agent/devices/node_search.h"
#include "server/agent/devices/virtual_functions.h"

static char root[64];
static struct arena arena;

static void write_file(const char *path, const char *text)
{
    struct error err = ERROR_INIT;
    char *file = arena_printf(&arena, "%s%s", root, path), *folder = arena_strdup(&arena, file);
    *strrchr(folder, '/') = '\0';
    assert_int_equal(dir_make(folder, 0755, &err), STATUS_OK);
    assert_int_equal(file_write_atomic(file, text, strlen(text), 0644, &err), STATUS_OK);
}

static void make_link(const char *path, const char *target)
{
    struct error err = ERROR_INIT;
    char *file = arena_printf(&arena, "%s%s", root, path), *folder = arena_strdup(&arena, file);
    *strrchr(folder, '/') = '\0';
    assert_int_equal(dir_make(folder, 0755, &err), STATUS_OK);
    assert_int_equal(symlink(arena_printf(&arena, "%s%s", root, target), file), 0);
}

static int set_up(void **state)
{
    (void)state;
    arena_init(&arena);
    strcpy(root, "/tmp/covey-nodes-XXXXXX");
    assert_non_null(mkdtemp(root));
#define USB "/sys/devices/pci0000:00/0000:00:14.0/usb1/1-2"
#define GPU "/sys/devices/pci0000:00/0000:01:00.0"
    write_file(USB "/idVendor", "0403\n");
    write_file(USB "/idProduct", "6001\n");
    write_file(USB "/busnum", "1\n");
    write_file(USB "/devnum", "7\n");
    write_file(USB "/dev", "189:6\n");
    make_link("/sys/bus/usb/devices/1-2", USB);
    write_file("/sys/devices/pci0000:00/0000:00:14.0/usb1/idVendor", "1d6b\n");
    write_file(USB "/1-2:1.0/ttyUSB0/tty/ttyUSB0/uevent", "MAJOR=188\nMINOR=0\nDEVNAME=ttyUSB0\n");
    make_link("/sys/dev/char/188:0", USB "/1-2:1.0/ttyUSB0/tty/ttyUSB0");
    write_file(USB "/uevent", "DEVNAME=bus/usb/001/007\nDEVTYPE=usb_device\n");
    make_link("/sys/dev/char/189:6", USB);
    write_file("/sys/devices/virtual/mem/null/uevent", "DEVNAME=null\n");
    make_link("/sys/dev/char/1:3", "/sys/devices/virtual/mem/null");
    write_file(GPU "/vendor", "0x1002\n");
    write_file(GPU "/device", "0x73bf\n");
    write_file(GPU "/drm/card0/dev", "226:0\n");
    write_file(GPU "/drm/renderD128/dev", "226:128\n");
    write_file(GPU "/drm/card0-DP-1/status", "off\n");
    make_link(GPU "/drm/card0/device", GPU);
    make_link(GPU "/drm/renderD128/device", GPU);
    make_link("/sys/class/drm/card0", GPU "/drm/card0");
    make_link("/sys/class/drm/card0-DP-1", GPU "/drm/card0-DP-1");
    make_link("/sys/class/drm/renderD128", GPU "/drm/renderD128");
    return 0;
}

static int tear_down(void **state)
{
    struct error err = ERROR_INIT;
    (void)state;
    arena_clear(&arena);
    return dir_remove_all(root, &err);
}

static void test_search(void **state)
{
    static const struct {
        const char *found; /* paths and numbers */
        struct device_option options[5];
    } cases[] = {
        {"/dev/bus/usb/001/007 189:6 ", {{"type", "usb"}, {"vendorid", "0403"}}},
        {"/dev/bus/usb/001/007 189:6 ", {{"type", "usb"}, {"vendorid", "0403"}, {"productid", "6001"}}},
        {"", {{"type", "usb"}, {"vendorid", "0403"}, {"productid", "6002"}}},
        {"/dev/ttyUSB0 188:0 ", {{"type", "unix-hotplug"}, {"vendorid", "0403"}}},
        {"", {{"type", "unix-hotplug"}, {"vendorid", "1d6b"}}},
        {"/dev/dri/card0 226:0 /dev/dri/renderD128 226:128 ", {{"type", "gpu"}}},
        {"/dev/dri/card0 226:0 /dev/dri/renderD128 226:128 ", {{"type", "gpu"}, {"id", "0"}, {"vendorid", "1002"}}},
        {"/dev/dri/card0 226:0 /dev/dri/renderD128 226:128 ", {{"type", "gpu"}, {"pci", "0000:01:00.0"}}},
        {"", {{"type", "gpu"}, {"id", "1"}}},
        {"", {{"type", "gpu"}, {"vendorid", "10de"}}},
    };
    (void)state;
    for (size_t i = 0; i < countof(cases); i++) {
        struct device device = {"d", cases[i].options, 0};
        struct buf found = {0};
        size_t count = 0;
        while (cases[i].options[device.option_count].key != NULL) {
            device.option_count++;
        }
        const struct node *nodes = node_search(root, &device, &arena, &count);
        buf_puts(&found, "");
        for (size_t k = 0; k < count; k++) {
            buf_printf(&found, "%s %u:%u ", nodes[k].path, nodes[k].major, nodes[k].minor);
        }
        if (!str_eq(found.data, cases[i].found)) {
            fail_msg("case %zu: \"%s\"", i, found.data);
        }
        buf_free(&found);
    }
}

static void test_infiniband(void **state)
{
    static const struct {
        const char *path, *ibdev, *port, *dev;
    } files[] = {
        {"/sys/class/infiniband_mad/issm0", "mlx5_0", "1", "231:64"},
        {"/sys/class/infiniband_mad/umad0", "mlx5_0", "1", "231:0"},
        {"/sys/class/infiniband_mad/umad1", "mlx5_0", "2", "231:1"},
        {"/sys/class/infiniband_mad/umad2", "mlx5_1", "1", "231:2"},
        {"/sys/class/infiniband_verbs/uverbs0", "mlx5_0", NULL, "231:192"},
    };
    size_t count = 0;
    (void)state;
    for (size_t i = 0; i < countof(files); i++) {
        write_file(arena_printf(&arena, "%s/ibdev", files[i].path), files[i].ibdev);
        write_file(arena_printf(&arena, "%s/dev", files[i].path), files[i].dev);
        if (files[i].port != NULL) {
            write_file(arena_printf(&arena, "%s/port", files[i].path), files[i].port);
        }
    }
    write_file("/sys/class/net/ib0/device/infiniband/mlx5_0/node_type", "1: CA");
    const struct node *nodes = node_search_infiniband(root, "ib0", &arena, &count);
    assert_int_equal(count, 3);
    assert_string_equal(nodes[0].path, "/dev/infiniband/issm0");
    assert_string_equal(nodes[1].path, "/dev/infiniband/umad0");
    assert_string_equal(nodes[2].path, "/dev/infiniband/uverbs0");
    assert_true(nodes[2].major == 231 && nodes[2].minor == 192);
    node_search_infiniband(root, "eth0", &arena, &count);
    assert_int_equal(count, 0);
}

static bool is_taken(void *ud, const char *name)
{
    return str_eq(name, ud);
}

/* The first function is in a container, the second is up, the third belongs to another port, and the fourth is
 * reserved. */
static void test_functions(void **state)
{
    static const char *const interfaces[][3] = {{"pf0", "0x1003", "0"},
                                                {"v1", "0x1003", "0"},
                                                {"v2", "0x1002", "1"},
                                                {"v3", "0x1002", "0"},
                                                {"v4", "0x1002", "0"}};
    struct error err = ERROR_INIT;
    struct virtual_function found;
    struct function_search search = {.root = root, .parent = "pf0", .taken = is_taken, .ud = "v3"};
    (void)state;
    for (size_t i = 0; i < countof(interfaces); i++) {
        write_file(arena_printf(&arena, "/sys/class/net/%s/flags", interfaces[i][0]), interfaces[i][1]);
        write_file(arena_printf(&arena, "/sys/class/net/%s/dev_port", interfaces[i][0]), interfaces[i][2]);
        write_file(arena_printf(&arena, "/sys/class/net/pf0/device/virtfn%zu/net/%s/mtu", i, interfaces[i][0]), "1500");
    }
    assert_int_equal(virtual_function_find(&search, &arena, &found, &err), STATUS_FAILED_PRECONDITION);
    assert_string_equal(err.text, "Parent device \"pf0\" doesn't support SR-IOV");
    /* No function exists yet. Checking availability must not create one. */
    write_file("/sys/class/net/pf0/device/sriov_totalvfs", "5\n");
    write_file("/sys/class/net/pf0/device/sriov_numvfs", "0\n");
    assert_int_equal(virtual_function_find(&search, &arena, &found, &err), STATUS_OK);
    assert_null(found.name);
    search.makes = true;
    assert_int_equal(virtual_function_find(&search, &arena, &found, &err), STATUS_OK);
    assert_int_equal(found.id, 4);
    assert_string_equal(found.name, "v4");
    char *count = arena_printf(&arena, "%s/sys/class/net/pf0/device/sriov_numvfs", root);
    struct buf text = {0};
    assert_int_equal(file_read(count, 16, &text, &err), STATUS_OK);
    assert_string_equal(text.data, "5");
    buf_free(&text);
    search.ud = "v4";
    assert_int_equal(virtual_function_find(&search, &arena, &found, &err), STATUS_OK);
    assert_int_equal(found.id, 3);
    write_file("/sys/class/net/v3/flags", "0x1003");
    assert_int_equal(virtual_function_find(&search, &arena, &found, &err), STATUS_FAILED_PRECONDITION);
    assert_string_equal(err.text, "All virtual functions on parent device \"pf0\" are already in use");
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_search), cmocka_unit_test(test_infiniband),
                                       cmocka_unit_test(test_functions)};
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
