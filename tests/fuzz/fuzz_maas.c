/* The answers of a MAAS server. */
#include "fuzz.h"
#include "server/services/maas/answers.h"

#define SECRET "s3cr3t"

static void check(int status, const struct error *err)
{
    if (status != STATUS_OK) {
        must_tell(*err);
    }
}

/* The ID becomes a part of request paths. */
static void check_device(const struct maas_device *device)
{
    must(device->system_id[0] != '\0' && strpbrk(device->system_id, "/?#%. \r\n") == NULL);
    for (size_t i = 0; i < device->interface_count; i++) {
        const struct maas_interface *interface = &device->interfaces[i];
        must(interface->id > 0 && interface->name != NULL && interface->hwaddr != NULL);
        for (size_t k = 0; k < interface->link_count; k++) {
            must(interface->links[k].id > 0 && interface->links[k].address != NULL);
        }
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    const struct maas_answer answer = {.status = 400, .body = (const char *)data, .length = len};
    struct error err = ERROR_INIT;
    struct maas_machine machine;
    struct maas_subnet *subnets = NULL;
    struct maas_interface interface;
    struct maas_device device;
    struct arena arena;
    size_t count = 0;
    arena_init(&arena);
    check(maas_read_version(&answer, &err), &err);
    check(maas_read_machine(&answer, &machine, &arena, &err), &err);
    check(maas_read_subnets(&answer, &subnets, &count, &arena, &err), &err);
    check(maas_read_interface(&answer, &interface, &arena, &err), &err);
    if (maas_read_device(&answer, &device, &arena, &err) == STATUS_OK) {
        check_device(&device);
    }
    if (maas_read_devices(&answer, "00:16:3e:00:00:01", &device, &arena, &err) == STATUS_OK &&
        device.system_id != NULL) {
        check_device(&device);
    }
    must(maas_read_failure(&answer, "consumer:token:" SECRET, &err) != STATUS_OK);
    must(str_plain(err.text) && memmem(err.text, strlen(err.text), SECRET, strlen(SECRET)) == NULL);
    arena_clear(&arena);
    return 0;
}
