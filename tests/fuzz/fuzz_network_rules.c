/* The addresses, subjects and port lists in the JSON of a network ACL, a forward or a load balancer. Validation also
 * normalizes them, and its result must be valid again. */
#include "fuzz.h"
#include "proto/rpc/codec.h"
#include "server/model/networks/acl_rules.h"
#include "server/model/networks/balancer_rules.h"

#define IPV4 "10.0.0.1/24"
#define IPV6 "fd00::1/64"

int LLVMFuzzerInitialize(int *argc, char ***argv)
{
    registry_init();
    return 0;
}

static int validate(ProtobufCMessage *message, struct arena *arena, struct error *err)
{
    if (message->descriptor == &covey__v1__network_acl__descriptor) {
        return acl_check((Covey__V1__NetworkAcl *)message, arena, err);
    }
    if (message->descriptor == &covey__v1__network_forward__descriptor) {
        return forward_check((Covey__V1__NetworkForward *)message, IPV4, IPV6, arena, err);
    }
    return balancer_check((Covey__V1__NetworkLoadBalancer *)message, IPV4, IPV6, arena, err);
}

static void read_as(const ProtobufCMessageDescriptor *type, const json_t *object)
{
    struct arena arena;
    struct error err = ERROR_INIT;
    arena_init(&arena);
    ProtobufCMessage *message = codec_from_json(type, object, &arena, &err);
    if (message == NULL || validate(message, &arena, &err) != STATUS_OK) {
        must_tell(err);
    } else {
        must(validate(message, &arena, &err) == STATUS_OK);
    }
    arena_clear(&arena);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    json_t *object = json_loadb((const char *)data, len, 0, NULL);
    if (object != NULL) {
        read_as(&covey__v1__network_acl__descriptor, object);
        read_as(&covey__v1__network_forward__descriptor, object);
        read_as(&covey__v1__network_load_balancer__descriptor, object);
    }
    json_decref(object);
    return 0;
}
