/* The hardware that every machine has. raw.qemu.conf names its sections, also as LXD does (raw_keys.c). */
#include "machine.h"
#include "server/helpers/machine/description.h"
#include "server/model/machines/raw_qemu.h"
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define GENERATION_DEVICE "vmgenid0"

enum { KIB = 1 << 10, MIB = 1 << 20, FUNCTIONS_PER_SLOT = 8, GPU_PORT = 3 };

/* `options` is "KEY=VALUE" pairs, separated by semicolons. */
static void __attribute__((format(printf, 3, 4))) add(json_t *sections, const char *header, const char *options, ...)
{
    char *text = NULL;
    va_list arguments;
    va_start(arguments, options);
    const int length = vasprintf(&text, options, arguments);
    va_end(arguments);
    if (length < 0) {
        core_oom();
    }
    json_t *entries = raw_qemu_add_section(sections, header);
    for (char *rest = text; rest != NULL;) {
        char *value = strsep(&rest, ";");
        const char *key = strsep(&value, "=");
        json_object_set_new(entries, key, json_string(value));
    }
    free(text);
}

static long long number(const json_t *object, const char *key)
{
    return json_integer_value(json_object_get(object, key));
}

/* Before version 9.0, QEMU's emulator misses writes during a migration, because it keeps the TLB entries of the pages
 * that it has sent. It does reset them for a block of memory whose size is not a multiple of 256 KiB. */
static long long choose_memory_kib(const struct board *board)
{
    enum { ODD_KIB = 8 };
    const bool is_odd = board->emulated && !json_is_true(json_object_get(board->limits, "hugepages"));
    return number(board->limits, "memory") / KIB + (is_odd ? ODD_KIB : 0);
}

/* virtiofsd needs shared memory. */
static void add_memory(json_t *sections, const struct board *board)
{
    const long long kib = choose_memory_kib(board), slots = number(board->bounds, "memory_slots");
    add(sections, "memory", "size=%lldK;slots=%lld;maxmem=%lldK", kib, slots,
        slots > 0 ? number(board->bounds, "max_memory") / KIB : kib);
    if (json_is_true(json_object_get(board->limits, "hugepages"))) {
        add(sections, "object \"mem0\"",
            "qom-type=memory-backend-memfd;size=%lldK;share=on;hugetlb=on;prealloc=on;prealloc-threads=%d", kib,
            MACHINE_PREALLOC_THREADS);
    } else {
        add(sections, "object \"mem0\"",
            "qom-type=memory-backend-file;size=%lldK;share=on;mem-path=" DESCRIPTION_MEMORY_PATH ";align=%d", kib,
            DESCRIPTION_MEMORY_ALIGN_BYTES);
    }
}

static void add_core(json_t *sections, const struct board *board)
{
    const bool smm = board->firmware->needs_smm;
    const long long cpus = number(board->bounds, "max_cpus");
    add(sections, "machine", "type=%s;graphics=off;usb=off;smm=%s;memory-backend=mem0;dump-guest-core=off",
        board->version, smm ? "on" : "off");
    /* The machine starts with one CPU and gets the others before it runs, so that each of those can be removed. */
    add(sections, "smp-opts", "cpus=1;sockets=1;cores=%lld;threads=1;maxcpus=%lld", cpus, cpus);
    add_memory(sections, board);
    add(sections, "global", "driver=ICH9-LPC;property=disable_s3;value=1");
    add(sections, "global", "driver=ICH9-LPC;property=disable_s4;value=1");
    if (smm) {
        add(sections, "global", "driver=cfi.pflash01;property=secure;value=on");
    }
    add(sections, "boot-opts", "strict=on");
    if (board->has_local_clock) { /* Windows also counts the clock's interrupts, so none may be lost. */
        add(sections, "rtc", "base=localtime;driftfix=slew");
    }
}

char *board__describe_port(int number, bool has_io_space, char separator)
{
    /* The I/O space has room for only about ten bridges. Virtio devices on PCIe need none, but VGA modes do. */
    char *text =
        xasprintf("driver=pcie-root-port;bus=pcie.0;addr=%x.%d;chassis=%d%s%s", 1 + number / FUNCTIONS_PER_SLOT,
                  number % FUNCTIONS_PER_SLOT, number, has_io_space ? "" : ";io-reserve=0",
                  number % FUNCTIONS_PER_SLOT == 0 ? ";multifunction=on" : "");
    for (char *c = text; *c != '\0'; c++) {
        *c = (char)(*c == ';' ? separator : *c);
    }
    return text;
}

static void add_ports(json_t *sections)
{
    for (int i = 0; i < QEMU_FIRST_FREE_PORT; i++) {
        char *header = xasprintf("device \"port%d\"", i), *properties = board__describe_port(i, i == GPU_PORT, ';');
        add(sections, header, "%s", properties);
        free(header);
        free(properties);
    }
}

/* The images' loaders look for one of the first three ports, which lead nowhere. cloud-init looks for LXD's two. */
static void add_serial_ports(json_t *sections, const struct board *board)
{
    enum { LXD_PORTS = 2 };
    static const char *const names[] = {"org.linuxcontainers.lxd", "com.canonical.lxd", "org.linuxcontainers.incus"};
    add(sections, "device \"serial0\"", "driver=virtio-serial-pci;bus=port0;addr=0.3;max_ports=16");
    for (size_t i = board->is_generic ? LXD_PORTS : 0; i < countof(names); i++) {
        char *header = xasprintf("device \"loader%zu\"", i);
        add(sections, header, "driver=virtserialport;bus=serial0.0;name=%s", names[i]);
        free(header);
    }
    add(sections, "chardev \"agent-port\"", "backend=socket;fd=%d", DESCRIPTION_AGENT_FD);
    add(sections, "device \"" DESCRIPTION_AGENT_PORT_ID "\"",
        "driver=virtserialport;bus=serial0.0;name=" DESCRIPTION_AGENT_PORT ";chardev=agent-port");
}

static void add_devices(json_t *sections, const struct board *board)
{
    char queues[sizeof ";num_queues=-9223372036854775808"] = "";
    if (board->disk_queues > 0) { /* QEMU would count only the CPU with which the machine starts */
        snprintf(queues, sizeof queues, ";num_queues=%lld", (long long)board->disk_queues);
    }
    add(sections, "device \"qemu_balloon\"", "driver=virtio-balloon-pci;bus=port0;addr=0.0;multifunction=on");
    add(sections, "object \"qemu_rng\"", "qom-type=rng-builtin");
    add(sections, "device \"dev-qemu_rng\"", "driver=virtio-rng-pci;rng=qemu_rng;bus=port0;addr=0.1");
    add(sections, "device \"usb0\"", "driver=qemu-xhci;bus=port0;addr=0.2;p2=8;p3=8");
    add(sections, "device \"qemu_tablet\"", "driver=usb-tablet;bus=usb0.0");
    add_serial_ports(sections, board);
    add(sections, "device \"scsi0\"", "driver=virtio-scsi-pci;bus=port1;addr=0.0;multifunction=on%s", queues);
    add(sections, "fsdev \"qemu_config\"", "fsdriver=local;security_model=none;readonly=on;path=/" QEMU_CONFIG_SHARE);
    add(sections, "device \"dev-qemu_config-drive-9p\"",
        "driver=virtio-9p-pci;bus=port1;addr=0.1;fsdev=qemu_config;mount_tag=config");
    add(sections, "device \"qemu_gpu\"", "driver=%s;bus=port%d;addr=0.0", board->has_virtio_vga ? "virtio-vga" : "VGA",
        GPU_PORT);
    if (board->has_spice) { /* without a listener: clients are added through QMP */
        add(sections, "spice", "port=0;disable-ticketing=on");
        add(sections, "chardev \"qemu_spice-chardev\"", "backend=spicevmc;name=vdagent"); /* for the clipboard */
        add(sections, "device \"qemu_spice\"",
            "driver=virtserialport;bus=serial0.0;name=com.redhat.spice.0;chardev=qemu_spice-chardev");
    }
    if (board->has_qemu_agent_port) { /* QEMU numbers the ports in this order */
        add(sections, "chardev \"qemu-agent-port\"", "backend=socket;fd=%d", DESCRIPTION_QEMU_AGENT_FD);
        add(sections, "device \"" DESCRIPTION_QEMU_AGENT_PORT_ID "\"",
            "driver=virtserialport;bus=serial0.0;name=" DESCRIPTION_QEMU_AGENT_PORT ";chardev=qemu-agent-port");
    }
    if (board->generation != NULL) {
        add(sections, "device \"" GENERATION_DEVICE "\"", "driver=vmgenid;guid=%s", board->generation);
    }
}

json_t *board__describe(const struct board *board)
{
    json_t *sections = json_array();
    add_core(sections, board);
    add_ports(sections);
    add_devices(sections, board);
    add(sections, "chardev \"console\"", "backend=socket;fd=%d", DESCRIPTION_SERIAL_FD);
    return sections;
}

static int realize_generation_device(const struct host *host, const char *key, bool on, struct error *err)
{
    return qemu__qmp(host, key, "qom-set",
                     json_pack("{s:s, s:s, s:b}", "path", "/machine/peripheral/" GENERATION_DEVICE, "property",
                               "realized", "value", on),
                     -1, NULL, err);
}

/* A state has the devices in the order of their creation, and the generation ID raises the ACPI interrupt while it is
 * loaded. If that goes to a CPU which is loaded later, it is lost, and blocks all further ones, such as the power
 * button's. The device cannot be hot-plugged, but realizing it again also moves it behind the CPUs. */
int board__order_state(const struct host *host, const char *key, struct error *err)
{
    struct error why = ERROR_INIT;
    const int status = realize_generation_device(host, key, false, &why);
    if (status == STATUS_NOT_FOUND) {
        return STATUS_OK;
    }
    if (status != STATUS_OK) {
        *err = why;
        return status;
    }
    return realize_generation_device(host, key, true, err);
}

static void fill_first_function(const json_t *sections, const char *bus)
{
    json_t *first = NULL;
    for (size_t i = 0; i < json_array_size(sections); i++) {
        json_t *entries = json_object_get(json_array_get(sections, i), "entries");
        const char *address = json_string_value(json_object_get(entries, "addr"));
        if (!str_eq(json_string_value(json_object_get(entries, "bus")), bus)) {
            continue;
        }
        if (address == NULL || address[strspn(address, "0x.")] == '\0') {
            return;
        }
        first = first != NULL ? first : entries;
    }
    if (first != NULL) {
        json_object_update_new(first, json_pack("{s:s, s:s}", "addr", "0.0", "multifunction", "on"));
    }
}

void board__fill_first_functions(const json_t *sections)
{
    fill_first_function(sections, "port0");
    fill_first_function(sections, "port1");
}
