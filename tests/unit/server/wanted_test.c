/* An instance's resource requirements, as placement scriptlets see them. */
#include "server/services/placement/wanted.h"
#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

/* NULL: the key is not set. */
static int wanted(enum instance_type type, const char *cpus, const char *memory, const char *size,
                  struct wanted_resources *out)
{
    struct arena arena;
    struct spec spec = {0};
    struct error err = ERROR_INIT;
    arena_init(&arena);
    settings_set(&spec.config, "limits.cpu", cpus, &arena);
    settings_set(&spec.config, "limits.memory", memory, &arena);
    struct device_settings *root = devices_add(&spec.devices, "root", &arena);
    settings_set(&root->options, "type", "disk", &arena);
    settings_set(&root->options, "path", "/", &arena);
    settings_set(&root->options, "size", size, &arena);
    int status = wanted_resources(type, &spec, out, &err);
    arena_clear(&arena);
    return status;
}

static void limits_become_numbers(void **state)
{
    struct wanted_resources out;
    assert_int_equal(wanted(INSTANCE_TYPE_CONTAINER, NULL, NULL, NULL, &out), STATUS_OK);
    assert_true(out.cpu_cores == 0 && out.memory_bytes == 0 && out.root_disk_bytes == 0);
    assert_int_equal(wanted(INSTANCE_TYPE_CONTAINER, "1", "512MiB", "200MiB", &out), STATUS_OK);
    assert_true(out.cpu_cores == 1 && out.memory_bytes == 536870912 && out.root_disk_bytes == 209715200);
    assert_int_equal(wanted(INSTANCE_TYPE_CONTAINER, "0-2,5,1", "1GB", "1024", &out), STATUS_OK);
    assert_true(out.cpu_cores == 4 && out.memory_bytes == 1000000000 && out.root_disk_bytes == 1024);
    assert_int_equal(wanted(INSTANCE_TYPE_CONTAINER, NULL, "50%", NULL, &out),
                     STATUS_INVALID_ARGUMENT); /* a percentage depends on the host */
    assert_int_equal(wanted(INSTANCE_TYPE_MACHINE, NULL, NULL, NULL, &out), STATUS_OK);
    assert_true(out.cpu_cores == 1 && out.memory_bytes == 1073741824 && out.root_disk_bytes == 10737418240);
    assert_int_equal(wanted(INSTANCE_TYPE_MACHINE, "2-4", "1GB", NULL, &out), STATUS_OK);
    assert_true(out.cpu_cores == 3 && out.memory_bytes == 1000000000 && out.root_disk_bytes == 10737418240);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(limits_become_numbers)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
