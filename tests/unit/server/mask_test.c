/* Update masks, on every request of the API that has one. */
#include "server/core/base/mask.h"

#include "covey/v1/profile.pb-c.h"
#include "proto/rpc/codec.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>
#include <stdcountof.h>

enum { RELEASED_REQUESTS = 22 };

static struct arena arena;

/* `paths` is separated by spaces. */
static ProtobufCMessage *make_request(const ProtobufCMessageDescriptor *type, const char *text, const char *paths)
{
    json_t *json = json_loads(text, 0, NULL);
    ProtobufCMessage *request = codec_from_json(type, json, &arena, ERROR_IGNORED);
    json_decref(json);
    assert_non_null(request);
    Google__Protobuf__FieldMask *mask = arena_alloc(&arena, sizeof *mask);
    google__protobuf__field_mask__init(mask);
    char *rest = arena_strdup(&arena, paths);
    for (char *path = strtok_r(rest, " ", &rest); path != NULL; path = strtok_r(NULL, " ", &rest)) {
        mask->paths = arena_grow(&arena, mask->paths, mask->n_paths, sizeof *mask->paths);
        mask->paths[mask->n_paths++] = path;
    }
    const unsigned offset = protobuf_c_message_descriptor_get_field_by_name(type, "update_mask")->offset;
    *(Google__Protobuf__FieldMask **)((char *)request + offset) = mask;
    return request;
}

static void assert_config(const ProtobufCMessageDescriptor *type, const char *paths, const char *expected)
{
    ProtobufCMessage *request = make_request(type, "{\"config\":{\"a.b\":\"1\",\"c\":\"2\"}}", paths);
    for (int attempt = 0; attempt < 2; attempt++) { /* the dispatcher may run a call again */
        assert_int_equal(mask_apply(request, &arena, ERROR_IGNORED), STATUS_OK);
        struct buf text = {0};
        codec_field_to_json(request, "config", &text);
        assert_string_equal(str_eq(text.data, "null") ? "{}" : text.data, expected);
        buf_free(&text);
    }
}

static void assert_refused(const ProtobufCMessageDescriptor *type, const char *paths)
{
    struct error err = ERROR_INIT;
    assert_int_equal(mask_apply(make_request(type, "{\"metadata\":{}}", paths), &arena, &err), STATUS_INVALID_ARGUMENT);
    assert_string_equal(err.field, "update_mask");
}

static void every_request(void **state)
{
    size_t count = 0;
    for (unsigned i = 0; i < registry_method_count(); i++) {
        const struct method *method = registry_method(i);
        if (!codec_has_field(method->input, "update_mask")) {
            continue;
        }
        count++;
        assert_true(method->write && codec_has_field(method->input, "if_match"));
        assert_refused(method->input, "colour");
        if (codec_has_field(method->input, "config")) {
            const char *all = "{\"a.b\":\"1\",\"c\":\"2\"}";
            assert_config(method->input, "", all);
            assert_config(method->input, "config", all);
            assert_config(method->input, "if_match", "{}");
            assert_config(method->input, "config.a.b", "{\"a.b\":\"1\"}");
            assert_config(method->input, "config.`a.b` config.d config.d", "{\"a.b\":\"1\",\"d\":\"\"}");
            assert_config(method->input, "config.d config", "{\"a.b\":\"1\",\"c\":\"2\",\"d\":\"\"}");
        }
    }
    assert_true(count >= RELEASED_REQUESTS);
}

static void malformed_paths(void **state)
{
    static const char *const paths[] = {"*",         "config.",       "config.*", "config.`a",       "config.``",
                                        "configure", "description.a", ".",        "devices.eth0.mtu"};
    for (size_t i = 0; i < countof(paths); i++) {
        assert_refused(&covey__v1__update_profile_request__descriptor, paths[i]);
    }
}

static void assert_hint(const char *method, const char *expected)
{
    struct error err = ERROR_INIT;
    mask_apply(make_request(registry_method_by_path(method)->input, "{}", "colour"), &arena, &err);
    assert_string_equal(strstr(err.text, "; use ") + strlen("; use "), expected);
}

static void hint_has_only_writable_fields(void **state)
{
    assert_hint("/covey.v1.Profiles/UpdateProfile", "description, config or devices");
    assert_hint("/covey.v1.Networks/UpdateNetwork", "config or description");
    assert_hint("/covey.v1.Images/UpdateImageAlias", "description or target");
    assert_hint("/covey.v1.Certificates/UpdateCertificate",
                "name, type, restricted, projects, certificate or description");
}

int main(void)
{
    registry_init();
    arena_init(&arena);
    const struct CMUnitTest tests[] = {cmocka_unit_test(every_request), cmocka_unit_test(malformed_paths),
                                       cmocka_unit_test(hint_has_only_writable_fields)};
    const int failed = cmocka_run_group_tests(tests, NULL, NULL);
    arena_clear(&arena);
    return failed;
}
