/* The enums that repeat string fields, and the fields that only gRPC has. */
#include "covey/v1/instance.pb-c.h"
#include "proto/core/cleanup.h"
#include "proto/rpc/codec.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>
#include <stdcountof.h>

static void texts_become_values(void **state)
{
    const ProtobufCEnumDescriptor *type = &covey__v1__instance_type__descriptor;
    assert_int_equal(codec_enum_of(type, "virtual-machine"), COVEY__V1__INSTANCE_TYPE__INSTANCE_TYPE_VIRTUAL_MACHINE);
    assert_int_equal(codec_enum_of(&covey__v1__operation_status__descriptor, "Cancelled"),
                     COVEY__V1__OPERATION_STATUS__OPERATION_STATUS_CANCELLED);
    assert_int_equal(codec_enum_of(&covey__v1__address_family__descriptor, "inet6"),
                     COVEY__V1__ADDRESS_FAMILY__ADDRESS_FAMILY_INET6);
    const char *const unknown[] = {NULL, "", "contain", "containers", "unspecified"};
    for (size_t i = 0; i < countof(unknown); i++) {
        assert_int_equal(codec_enum_of(type, unknown[i]), 0);
    }
}

static void a_copy_gets_the_enums_at_any_depth(void **state)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    json_t *json = json_pack("{s:{s:{s:[{s:s}, {s:s}]}}, s:s}", "network", "eth0", "addresses", "family", "inet",
                             "family", "inet6", "status", "Frozen");
    const ProtobufCMessage *given =
        codec_from_json(&covey__v1__instance_state__descriptor, json, &arena, ERROR_IGNORED);
    json_decref(json);
    const ProtobufCMessage *before = codec_copy(given, &arena);
    const Covey__V1__InstanceState *filled = (const Covey__V1__InstanceState *)codec_with_enums(given, &arena);
    assert_int_equal(filled->status_enum, COVEY__V1__INSTANCE_STATUS__INSTANCE_STATUS_FROZEN);
    assert_int_equal(filled->health_enum, COVEY__V1__INSTANCE_HEALTH__INSTANCE_HEALTH_UNSPECIFIED);
    assert_int_equal(filled->network->interfaces[0]->value->addresses[1]->family_enum,
                     COVEY__V1__ADDRESS_FAMILY__ADDRESS_FAMILY_INET6);
    assert_true(codec_equal(given, before));
}

static void rest_does_not_have_them(void **state)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    Covey__V1__Operation operation = COVEY__V1__OPERATION__INIT;
    operation.status = "Success";
    AUTO(buf_free) struct buf before = {0};
    AUTO(buf_free) struct buf rest = {0};
    AUTO(buf_free) struct buf grpc = {0};
    codec_to_json(&operation.base, &before);
    operation.done = true;
    const ProtobufCMessage *filled = codec_with_enums(&operation.base, &arena);
    codec_to_json(filled, &rest);
    codec_to_grpc_json(filled, &grpc);
    assert_string_equal(rest.data, before.data);
    assert_null(strstr(rest.data, "done"));
    assert_non_null(strstr(grpc.data, "\"status_enum\":\"OPERATION_STATUS_SUCCESS\",\"done\":true}"));

    json_t *json = json_pack("{s:b}", "done", 1);
    assert_false(codec_get_int(codec_from_json(filled->descriptor, json, &arena, ERROR_IGNORED), "done"));
    assert_true(codec_get_int(codec_from_written(filled->descriptor, json, &arena, ERROR_IGNORED), "done"));
    json_decref(json);
}

int main(void)
{
    registry_init();
    const struct CMUnitTest tests[] = {cmocka_unit_test(texts_become_values),
                                       cmocka_unit_test(a_copy_gets_the_enums_at_any_depth),
                                       cmocka_unit_test(rest_does_not_have_them)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
