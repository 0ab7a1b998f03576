/* Processors, memory and the machine itself. */
#include "resources.h"

#include "proto/core/core.h"
#include "sysfs.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/utsname.h>

int64_t resources__bytes(int64_t count, int64_t unit)
{
    const int64_t bytes_max = INT64_C(1) << 60; /* so that sums of a few amounts cannot overflow */
    return count > 0 && unit > 0 && count <= bytes_max / unit ? count * unit : 0;
}

/* ---- processors ---- */

/* The element of `list` whose `key` is `id`; made with the fields of `fresh` (taken) if there is none. */
static json_t *entry(json_t *list, const char *key, int64_t id, json_t *fresh)
{
    size_t index;
    json_t *item;
    json_array_foreach(list, index, item) {
        if (json_integer_value(json_object_get(item, key)) == id) {
            json_decref(fresh);
            return item;
        }
    }
    json_object_set_new(fresh, key, json_integer(id));
    json_array_append_new(list, fresh);
    return fresh;
}

static int64_t megahertz(const char *root, const char *cpu, const char *what)
{
    return sysfs_number(root, 0, "/sys/devices/system/cpu/%s/cpufreq/%s", cpu, what) / 1000;
}

static int64_t node_of(const char *root, const char *cpu)
{
    char folder[128];
    snprintf(folder, sizeof folder, "/sys/devices/system/cpu/%s", cpu);
    json_t *nodes = sysfs_names(root, folder, "node");
    const char *name = json_string_value(json_array_get(nodes, 0));
    int64_t node = name != NULL ? strtoll(name + 4, NULL, 10) : 0;
    json_decref(nodes);
    return node;
}

static json_t *caches(const char *root, const char *cpu)
{
    char folder[128];
    snprintf(folder, sizeof folder, "/sys/devices/system/cpu/%s/cache", cpu);
    json_t *names = sysfs_names(root, folder, "index"), *list = json_array(), *name;
    size_t index;
    json_array_foreach(names, index, name) {
        const char *one = json_string_value(name);
        char *type = sysfs_text(root, "%s/%s/type", folder, one), *size = sysfs_text(root, "%s/%s/size", folder, one), *unit;
        const int64_t count = strtoll(size, &unit, 10), bytes = resources__bytes(count, *unit == 'K' ? 1024 : *unit == 'M' ? 1 << 20 : 1);
        json_array_append_new(list, json_pack("{s:I,s:s,s:I}", "level", (json_int_t)sysfs_number(root, 0, "%s/%s/level", folder, one), "type", type, "size",
                                              (json_int_t)bytes));
        free(size);
        free(type);
    }
    json_decref(names);
    return list;
}

static json_t *socket_of(const char *root, const char *cpu, const char *cpuinfo, json_t *sockets)
{
    int64_t id = sysfs_number(root, 0, "/sys/devices/system/cpu/%s/topology/physical_package_id", cpu);
    json_t *socket = entry(sockets, "socket", id < 0 ? 0 : id, json_object());
    if (json_object_get(socket, "cores") == NULL) {
        char *name = sysfs_value(cpuinfo, "model name"), *vendor = sysfs_value(cpuinfo, "vendor_id");
        json_object_set_new(socket, "name", json_string(name));
        json_object_set_new(socket, "vendor", json_string(vendor));
        json_t *more = json_pack("{s:o,s:[],s:I,s:I,s:I}", "cache", caches(root, cpu), "cores", "frequency",
                                 (json_int_t)megahertz(root, cpu, "scaling_cur_freq"), "frequency_minimum", (json_int_t)megahertz(root, cpu, "cpuinfo_min_freq"),
                                 "frequency_turbo", (json_int_t)megahertz(root, cpu, "cpuinfo_max_freq"));
        json_object_update(socket, more);
        json_decref(more);
        free(vendor);
        free(name);
    }
    return socket;
}

static json_t *processors(const char *root)
{
    struct utsname host;
    uname(&host);
    char *cpuinfo = sysfs_text(root, "/proc/cpuinfo"), *isolated = sysfs_text(root, "/sys/devices/system/cpu/isolated");
    json_t *names = sysfs_names(root, "/sys/devices/system/cpu", "cpu"), *sockets = json_array(), *name;
    size_t index;
    int64_t total = 0, id;
    json_array_foreach(names, index, name) {
        const char *cpu = json_string_value(name);
        if (parse_i64(cpu + 3, 0, INT32_MAX, &id) != 0 || !sysfs_exists(root, "/sys/devices/system/cpu/%s/topology", cpu)) {
            continue; /* cpufreq, cpuidle, or one that is switched off */
        }
        json_t *socket = socket_of(root, cpu, cpuinfo, sockets);
        int64_t die = sysfs_number(root, 0, "/sys/devices/system/cpu/%s/topology/die_id", cpu);
        json_t *fresh = json_pack("{s:I,s:I,s:[]}", "die", (json_int_t)(die < 0 ? 0 : die), "frequency", (json_int_t)megahertz(root, cpu, "scaling_cur_freq"), "threads");
        json_t *core = entry(json_object_get(socket, "cores"), "core", sysfs_number(root, 0, "/sys/devices/system/cpu/%s/topology/core_id", cpu), fresh);
        json_t *threads = json_object_get(core, "threads");
        json_array_append_new(threads, json_pack("{s:I,s:I,s:I,s:b,s:b}", "id", (json_int_t)id, "numa_node", (json_int_t)node_of(root, cpu), "thread",
                                                 (json_int_t)json_array_size(threads), "online",
                                                 sysfs_number(root, 1, "/sys/devices/system/cpu/%s/online", cpu) == 1, "isolated", sysfs_listed(isolated, id)));
        total++;
    }
    json_decref(names);
    free(isolated);
    free(cpuinfo);
    return json_pack("{s:s,s:o,s:I}", "architecture", host.machine, "sockets", sockets, "total", (json_int_t)total);
}

/* ---- memory ---- */

/* A value of meminfo in bytes; counts of pages as they are. */
static int64_t amount(const char *meminfo, const char *key)
{
    char *text = sysfs_value(meminfo, key);
    char *unit;
    const int64_t count = strtoll(text, &unit, 10), value = resources__bytes(count, strcmp(unit, " kB") == 0 ? 1024 : 1);
    free(text);
    return value;
}

/* What is plugged in: more than the kernel has left for others. 0 = not told. */
static int64_t blocks(const char *root, const char *folder)
{
    char *size = sysfs_text(root, "/sys/devices/system/memory/block_size_bytes");
    json_t *names = sysfs_names(root, folder, "memory"), *name;
    size_t index;
    int64_t count = 0;
    json_array_foreach(names, index, name) {
        count += sysfs_number(root, 0, "%s/%s/online", folder, json_string_value(name)) == 1;
    }
    int64_t bytes = resources__bytes(count, strtoll(size, NULL, 16));
    json_decref(names);
    free(size);
    return bytes;
}

static json_t *memory_nodes(const char *root, int64_t page)
{
    json_t *names = sysfs_names(root, "/sys/devices/system/node", "node"), *nodes = json_array(), *name;
    size_t index;
    json_array_foreach(names, index, name) {
        char folder[128], prefix[64];
        int64_t id = strtoll(json_string_value(name) + 4, NULL, 10);
        snprintf(folder, sizeof folder, "/sys/devices/system/node/node%" PRId64, id);
        char *text = sysfs_text(root, "%s/meminfo", folder);
        int64_t values[4];
        static const char *const keys[] = {"MemTotal", "MemFree", "HugePages_Total", "HugePages_Free"};
        for (size_t i = 0; i < 4; i++) { /* "Node 0 MemTotal: …" */
            snprintf(prefix, sizeof prefix, "Node %" PRId64 " %s", id, keys[i]);
            values[i] = amount(text, prefix);
        }
        int64_t total = blocks(root, folder);
        total = total > 0 ? total : values[0];
        json_array_append_new(nodes, json_pack("{s:I,s:I,s:I,s:I,s:I}", "numa_node", (json_int_t)id, "hugepages_used", (json_int_t)resources__bytes(values[2] - values[3], page),
                                               "hugepages_total", (json_int_t)resources__bytes(values[2], page), "used", (json_int_t)(total - values[1]), "total", (json_int_t)total));
        free(text);
    }
    json_decref(names);
    return nodes;
}

static json_t *memory(const char *root)
{
    char *text = sysfs_text(root, "/proc/meminfo");
    int64_t page = amount(text, "Hugepagesize"), pages = amount(text, "HugePages_Total"), total = blocks(root, "/sys/devices/system/memory");
    int64_t free_bytes = amount(text, "MemFree") + amount(text, "Buffers") + amount(text, "Cached") + amount(text, "SReclaimable");
    total = total > 0 ? total : amount(text, "MemTotal");
    json_t *out = json_pack("{s:o,s:I,s:I,s:I,s:I,s:I}", "nodes", memory_nodes(root, page), "hugepages_total", (json_int_t)resources__bytes(pages, page), "hugepages_used",
                            (json_int_t)resources__bytes(pages - amount(text, "HugePages_Free"), page), "hugepages_size", (json_int_t)page, "used",
                            (json_int_t)(total - free_bytes), "total", (json_int_t)total);
    free(text);
    return out;
}

/* ---- the machine ---- */

static const char *machine_type(const char *root)
{
    if (sysfs_exists(root, "/run/systemd/container")) {
        return "container";
    }
    char *cpuinfo = sysfs_text(root, "/proc/cpuinfo"), *flags = sysfs_value(cpuinfo, "flags");
    bool guest = strstr(flags, " hypervisor") != NULL || sysfs_exists(root, "/sys/hypervisor/type");
    free(flags);
    free(cpuinfo);
    return guest ? "virtual-machine" : "physical";
}

/* An object of texts from DMI: pairs of its key and the file's name, ended by NULL. */
static json_t *dmi(const char *root, const char *const *pairs)
{
    json_t *out = json_object();
    for (; *pairs != NULL; pairs += 2) {
        char *text = sysfs_text(root, "/sys/class/dmi/id/%s", pairs[1]);
        json_object_set_new(out, pairs[0], json_string(text));
        free(text);
    }
    return out;
}

static json_t *machine(const char *root)
{
    static const char *const whole[] = {"uuid", "product_uuid", "vendor", "sys_vendor", "product", "product_name", "family", "product_family", "version",
                                        "product_version", "sku", "product_sku", "serial", "product_serial", NULL};
    static const char *const firmware[] = {"vendor", "bios_vendor", "date", "bios_date", "version", "bios_version", NULL};
    static const char *const chassis[] = {"vendor", "chassis_vendor", "type", "chassis_type", "serial", "chassis_serial", "version", "chassis_version", NULL};
    static const char *const board[] = {"vendor", "board_vendor", "product", "board_name", "serial", "board_serial", "version", "board_version", NULL};
    json_t *out = dmi(root, whole);
    json_object_set_new(out, "type", json_string(machine_type(root)));
    if (sysfs_exists(root, "/sys/class/dmi/id")) {
        json_object_set_new(out, "firmware", dmi(root, firmware));
        json_object_set_new(out, "chassis", dmi(root, chassis));
        json_object_set_new(out, "motherboard", dmi(root, board));
    }
    return out;
}

json_t *host_resources(const char *root)
{
    return json_pack("{s:o,s:o,s:o,s:o,s:o,s:o,s:o,s:o,s:o}", "cpu", processors(root), "memory", memory(root), "gpu", resources__gpu(root), "network",
                     resources__network(root), "storage", resources__storage(root), "usb", resources__usb(root), "pci", resources__pci(root), "system", machine(root),
                     "serial", resources__serial(root));
}
