/* The rules for keys and devices that depend on the instance's type. */
#include "server/model/instances/type_rules.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>
#include <stdcountof.h>

/* `text` is a part of the expected error, or "" for success. */
static void expect(int status, const struct error *err, const char *text)
{
    if (*text == '\0' ? status != STATUS_OK : status != STATUS_INVALID_ARGUMENT || strstr(err->text, text) == NULL) {
        fail_msg("expected \"%s\", got %d \"%s\"", text, status, err->text);
    }
}

static void devices(void **state)
{
    static const struct {
        const char *in_container, *in_machine;
        struct device_option options[4];
    } cases[] = {
        {"\"path\": Required value", "", {{"type", "tpm"}}},
        {"are for virtual machines", "", {{"type", "pci"}, {"address", "0000:01:00.0"}}},
        {"", "are for containers", {{"type", "unix-hotplug"}, {"vendorid", "1050"}}},
        {"\"path\" property", "", {{"type", "disk"}, {"source", "/a.iso"}}},
        {"only supported by virtual", "", {{"type", "disk"}, {"source", "cloud-init:config"}, {"path", "/c"}}},
        {"\"io.bus\"", "", {{"type", "disk"}, {"source", "/a"}, {"path", "/a"}, {"io.bus", "nvme"}}},
        {"", "\"recursive\"", {{"type", "disk"}, {"source", "/a"}, {"path", "/a"}, {"recursive", "true"}}},
        {"", "", {{"type", "disk"}, {"source", "/a"}, {"path", "/a"}, {"recursive", "false"}}},
        {"", "", {{"type", "disk"}, {"source", "/a"}, {"path", "/a"}, {"shift", "true"}}},
        {"", "\"ipvlan\"", {{"type", "nic"}, {"nictype", "ipvlan"}, {"parent", "eth0"}}},
        {"", "nat=true", {{"type", "proxy"}, {"nat", "false"}}},
        {"", "", {{"type", "proxy"}, {"nat", "true"}}},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        struct device device = {"d", cases[i].options, 0};
        struct error container = ERROR_INIT, machine = ERROR_INIT;
        while (device.option_count < 4 && device.options[device.option_count].key != NULL) {
            device.option_count++;
        }
        expect(device_check_type(&device, INSTANCE_TYPE_CONTAINER, &container), &container, cases[i].in_container);
        expect(device_check_type(&device, INSTANCE_TYPE_MACHINE, &machine), &machine, cases[i].in_machine);
    }
}

static void sizes(void **state)
{
    static const char *const memory[][2] = {
        {"64MiB", ""}, {"64MB", "at least 64MiB"}, {"100%", ""}, {"101%", "at most 100%"}, {NULL, ""}};
    static const char *const cpus[][2] = {{"255", ""}, {"256", "at most 255"}, {"0-3", ""}, {NULL, ""}};
    for (size_t i = 0; i < countof(memory); i++) {
        struct error err = ERROR_INIT;
        expect(machine_check_memory(memory[i][0], &err), &err, memory[i][1]);
    }
    for (size_t i = 0; i < countof(cpus); i++) {
        struct error err = ERROR_INIT;
        expect(machine_check_cpus(cpus[i][0], &err), &err, cpus[i][1]);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(devices), cmocka_unit_test(sizes)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
