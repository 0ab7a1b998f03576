/* What is made of /sys and /proc, on a small machine of files: two sockets with threads, a switched-off processor, a card with two ports, a disk with a
 * partition, a hub, DMI, and values that kernels leave out. */
#include "server/agent/system/resources.h"
#include "server/agent/system/sysfs.h"

#include "proto/core/core.h"
#include "proto/core/error.h"
#include "proto/rpc/codec.h"
#include "proto/rpc/registry.h"
#include "covey/v1/resources.pb-c.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <cmocka.h>

static char root[64];

/* Pairs of path and content; "->" begins the target of a link. */
static const char *const machine[] = {
    "/proc/cpuinfo", "processor\t: 0\nvendor_id\t: Acme\nmodel name\t: Fast One\nflags\t\t: fpu hypervisor\n",
    "/proc/meminfo", "MemTotal: 1000 kB\nMemFree: 300 kB\nBuffers: 50 kB\nCached: 100 kB\nSReclaimable: 50 kB\nHugePages_Total: 4\nHugePages_Free: 1\nHugepagesize: 2048 kB\n",
    "/sys/devices/system/cpu/isolated", "1,3-4\n",
    "/sys/devices/system/cpu/cpu0/topology/physical_package_id", "0\n", "/sys/devices/system/cpu/cpu0/topology/core_id", "0\n",
    "/sys/devices/system/cpu/cpu0/cache/index0/type", "Data\n", "/sys/devices/system/cpu/cpu0/cache/index0/level", "1\n", "/sys/devices/system/cpu/cpu0/cache/index0/size", "48K\n",
    "/sys/devices/system/cpu/cpu0/cpufreq/scaling_cur_freq", "2500000\n",
    "/sys/devices/system/cpu/cpu1/topology/physical_package_id", "0\n", "/sys/devices/system/cpu/cpu1/topology/core_id", "0\n", "/sys/devices/system/cpu/cpu1/online", "1\n",
    "/sys/devices/system/cpu/cpu2/topology/physical_package_id", "1\n", "/sys/devices/system/cpu/cpu2/topology/core_id", "0\n", "/sys/devices/system/cpu/cpu2/node1/x", "",
    "/sys/devices/system/cpu/cpu3/online", "0\n", "/sys/devices/system/cpu/cpufreq/x", "",
    "/sys/devices/system/node/node0/meminfo", "Node 0 MemTotal: 1000 kB\nNode 0 MemFree: 300 kB\nNode 0 HugePages_Total: 4\nNode 0 HugePages_Free: 4\n",
    "/sys/devices/pci0000:00/0000:00:03.0/vendor", "0x8086\n", "/sys/devices/pci0000:00/0000:00:03.0/device", "0x10fb\n", "/sys/devices/pci0000:00/0000:00:03.0/numa_node", "-1\n",
    "/sys/devices/pci0000:00/0000:00:03.0/driver", "->/sys/bus/pci/drivers/ixgbe", "/sys/module/ixgbe/version", "5.1\n",
    "/sys/devices/pci0000:00/0000:00:04.0/vendor", "0x144d\n",
    "/sys/bus/pci/devices/0000:00:03.0", "->../../../devices/pci0000:00/0000:00:03.0", "/sys/bus/pci/devices/0000:00:04.0", "->../../../devices/pci0000:00/0000:00:04.0",
    "/sys/class/net/eth0/device", "->../../../devices/pci0000:00/0000:00:03.0", "/sys/class/net/eth0/type", "1\n", "/sys/class/net/eth0/carrier", "1\n",
    "/sys/class/net/eth0/speed", "10000\n", "/sys/class/net/eth0/address", "00:16:3e:00:00:01\n",
    "/sys/class/net/eth1/device", "->../../../devices/pci0000:00/0000:00:03.0", "/sys/class/net/eth1/type", "1\n", "/sys/class/net/eth1/speed", "-1\n",
    "/sys/class/net/lo/type", "772\n",
    "/sys/class/block/nvme0n1/device", "->../../../devices/pci0000:00/0000:00:04.0", "/sys/class/block/nvme0n1/size", "2048\n", "/sys/class/block/nvme0n1/dev", "259:0\n",
    "/sys/class/block/nvme0n1/nvme0n1p1/partition", "1\n", "/sys/class/block/nvme0n1/nvme0n1p1/size", "1024\n", "/sys/class/block/nvme0n1/nvme0n1p1/ro", "1\n",
    "/sys/class/block/loop0/size", "8\n", "/dev/disk/by-id/nvme-Acme-part1", "->../../nvme0n1p1", "/dev/disk/by-id/nvme-Acme", "->../../nvme0n1",
    "/sys/bus/usb/devices/usb1/idVendor", "1d6b\n", "/sys/bus/usb/devices/usb1/bDeviceClass", "09\n",
    "/sys/bus/usb/devices/1-2/idVendor", "0781\n", "/sys/bus/usb/devices/1-2/speed", "480\n", "/sys/bus/usb/devices/1-2/1-2:1.0/bInterfaceClass", "08\n",
    "/sys/devices/usb1/1-3/idVendor", "0403\n", "/sys/devices/usb1/1-3/product", "UART\n", "/sys/devices/usb1/1-3/1-3:1.0/ttyUSB0/driver", "->/sys/bus/usb-serial/drivers/ftdi_sio",
    "/sys/class/tty/ttyUSB0/device", "->../../../devices/usb1/1-3/1-3:1.0/ttyUSB0", "/sys/class/tty/ttyUSB0/dev", "188:0\n", "/sys/class/tty/ttyS0/dev", "4:64\n",
    "/dev/serial/by-id/usb-FTDI", "->../../ttyUSB0",
    "/sys/class/dmi/id/sys_vendor", "Acme Corp \n", "/sys/class/dmi/id/board_name", "B\xff\n", "/sys/class/dmi/id/bios_date", "01/02/2026\n", NULL};

static void build(void)
{
    struct error err = ERROR_INIT;
    for (const char *const *one = machine; *one != NULL; one += 2) {
        char *path = xasprintf("%s%s", root, one[0]), *folder = xstrdup(path);
        *strrchr(folder, '/') = '\0';
        assert_int_equal(dir_make(folder, 0700, &err), STATUS_OK);
        if (str_prefix(one[1], "->")) {
            assert_int_equal(symlink(one[1] + 2, path), 0);
        } else {
            assert_int_equal(file_write_atomic(path, one[1], strlen(one[1]), 0600, &err), STATUS_OK);
        }
        free(folder);
        free(path);
    }
}

/* The resources as clients get them, so that every field is known to the contract. */
static char *shown(const char *where, const char *field)
{
    struct error err = ERROR_INIT;
    struct arena arena;
    arena_init(&arena);
    json_t *found = host_resources(where);
    ProtobufCMessage *message = codec_from_json(&covey__v1__resources__descriptor, found, &arena, &err);
    if (message == NULL) {
        fail_msg("%s", err.text);
    }
    struct buf text = {0};
    codec_field_to_json(message, field, &text);
    json_decref(found);
    arena_clear(&arena);
    return buf_take(&text);
}

static void expect(const char *field, const char *wanted)
{
    char *text = shown(root, field);
    assert_string_equal(text, wanted);
    free(text);
}

static void small_machine(void **state)
{
    build();
    char *text = shown(root, "cpu.sockets");
    assert_string_equal(text,
                        "[{\"name\":\"Fast One\",\"vendor\":\"Acme\",\"socket\":0,\"cache\":[{\"level\":1,\"type\":\"Data\",\"size\":49152}],\"cores\":[{\"core\":0,\"die\":0,"
                        "\"threads\":[{\"id\":0,\"numa_node\":0,\"thread\":0,\"online\":true,\"isolated\":false},"
                        "{\"id\":1,\"numa_node\":0,\"thread\":1,\"online\":true,\"isolated\":true}],\"frequency\":2500}],\"frequency\":2500},"
                        "{\"name\":\"Fast One\",\"vendor\":\"Acme\",\"socket\":1,\"cache\":[],\"cores\":[{\"core\":0,\"die\":0,"
                        "\"threads\":[{\"id\":2,\"numa_node\":1,\"thread\":0,\"online\":true,\"isolated\":false}]}]}]");
    free(text);
    expect("cpu.total", "3");
    expect("memory", "{\"nodes\":[{\"numa_node\":0,\"hugepages_used\":0,\"hugepages_total\":8388608,\"used\":716800,\"total\":1024000}],"
                     "\"hugepages_total\":8388608,\"hugepages_used\":6291456,\"hugepages_size\":2097152,\"used\":512000,\"total\":1024000}");
    expect("network", "{\"cards\":[{\"driver\":\"ixgbe\",\"driver_version\":\"5.1\",\"ports\":[{\"id\":\"eth0\",\"address\":\"00:16:3e:00:00:01\",\"port\":0,"
                      "\"protocol\":\"ethernet\",\"auto_negotiation\":false,\"link_detected\":true,\"link_speed\":10000},{\"id\":\"eth1\",\"address\":\"\",\"port\":0,"
                      "\"protocol\":\"ethernet\",\"auto_negotiation\":false,\"link_detected\":false}],\"numa_node\":0,\"pci_address\":\"0000:00:03.0\",\"vendor_id\":\"8086\","
                      "\"product_id\":\"10fb\"}],\"total\":1}");
    expect("storage", "{\"disks\":[{\"id\":\"nvme0n1\",\"device\":\"259:0\",\"type\":\"\",\"read_only\":false,\"size\":1048576,\"removable\":false,\"numa_node\":0,"
                      "\"block_size\":0,\"rpm\":0,\"device_id\":\"nvme-Acme\",\"partitions\":[{\"id\":\"nvme0n1p1\",\"device\":\"\",\"read_only\":true,\"size\":524288,"
                      "\"partition\":1}],\"pci_address\":\"0000:00:04.0\"}],\"total\":1}");
    expect("usb.devices", "[{\"bus_address\":0,\"device_address\":0,\"interfaces\":[{\"class_id\":8,\"subclass_id\":0,\"number\":0}],\"vendor\":\"\",\"vendor_id\":\"0781\","
                          "\"product\":\"\",\"product_id\":\"\",\"speed\":480}]");
    expect("serial", "{\"devices\":[{\"id\":\"ttyUSB0\",\"device\":\"188:0\",\"device_id\":\"usb-FTDI\",\"driver\":\"ftdi_sio\",\"vendor\":\"\",\"vendor_id\":\"0403\","
                     "\"product\":\"UART\",\"product_id\":\"\"}],\"total\":1}");
    expect("pci.total", "2");
    expect("system.type", "\"virtual-machine\"");
    expect("system.vendor", "\"Acme Corp\"");
    expect("system.firmware.date", "\"01/02/2026\"");
    expect("system.motherboard.product", "\"\""); /* no text */
}

/* Nothing at all is told: every list is there and empty. */
static void silent_machine(void **state)
{
    char *text = shown("/nonexistent", "");
    assert_non_null(strstr(text, "\"sockets\":[],\"total\":0}"));
    assert_non_null(strstr(text, "\"gpu\":{\"cards\":[],\"total\":0}"));
    assert_non_null(strstr(text, "\"type\":\"physical\",\"firmware\":null,\"chassis\":null,\"motherboard\":null}"));
    free(text);
}

static void impossible_amounts(void **state)
{
    static const char meminfo[] = "MemTotal: 9223372036854775807 kB\nMemFree: -1 kB\nHugePages_Total: 99999999999\nHugepagesize: 99999999999 kB\n";
    char *other = xasprintf("%s/other", root), *folder = xasprintf("%s/proc", other), *path = xasprintf("%s/meminfo", folder);
    assert_int_equal(dir_make(folder, 0700, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(file_write_atomic(path, meminfo, strlen(meminfo), 0600, ERROR_IGNORED), STATUS_OK);
    json_t *found = host_resources(other);
    assert_int_equal(json_integer_value(json_object_get(json_object_get(found, "memory"), "total")), 0);
    assert_int_equal(json_integer_value(json_object_get(json_object_get(found, "memory"), "hugepages_total")), 0);
    json_decref(found);
    free(path);
    free(folder);
    free(other);
}

static int start(void **state)
{
    registry_init();
    strcpy(root, "/tmp/covey-sysfs-XXXXXX");
    return mkdtemp(root) == NULL;
}

static int stop(void **state)
{
    struct error err = ERROR_INIT;
    return dir_remove_all(root, &err);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(small_machine), cmocka_unit_test(silent_machine), cmocka_unit_test(impossible_amounts)};
    return cmocka_run_group_tests(tests, start, stop);
}
