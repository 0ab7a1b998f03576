/* metadata.yaml of an image: what must be there, keys that occur twice, templates, and writing it again. */
#include "server/agent/images/images.h"
#include "server/agent/images/image_files.h"
#include "server/lib/templates/metadata.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
#include <cmocka.h>

static int parse(const char *text, struct host_image_info *out, struct error *err)
{
    json_t *metadata = NULL;
    int status = metadata_read(text, strlen(text), &metadata, err);
    status = status == STATUS_OK ? metadata__info(metadata, out, err) : status;
    json_decref(metadata);
    return status;
}

static void good(const char *text, const char *architecture, int64_t created)
{
    struct host_image_info info = {0};
    struct error err = ERROR_INIT;
    if (parse(text, &info, &err) != STATUS_OK) {
        fail_msg("%s", err.text);
    }
    assert_string_equal(info.architecture, architecture);
    assert_int_equal(info.creation_date, created);
    host_image_info_free(&info);
}

static void bad(const char *text, const char *expected)
{
    struct host_image_info info = {0};
    struct error err = ERROR_INIT;
    assert_int_not_equal(parse(text, &info, &err), STATUS_OK);
    if (strstr(err.text, expected) == NULL) {
        fail_msg("\"%s\" lacks \"%s\"", err.text, expected);
    }
    host_image_info_free(&info);
}

static void required(void **state)
{
    good("architecture: amd64\ncreation_date: 5\n", "x86_64", 5);
    bad("creation_date: 5\n", "Missing architecture");
    bad("architecture: amd64\n", "Missing creation date");
    bad("architecture: amd64\ncreation_date: 0\n", "Missing creation date");
    good("architecture: 2\ncreation_date: 5\n", "x86_64", 5);
    good("architecture: \"12\"\ncreation_date: 5\n", "riscv64", 5);
    good("architecture: ppc\ncreation_date: 5\n", "ppc", 5);
    bad("architecture: 99\ncreation_date: 5\n", "Architecture isn't supported: 99");
    bad("architecture: \"amd64\\0\"\ncreation_date: 5\n", "line 1: text with a NUL byte");
    bad("", "Missing architecture");
}

static void the_last_one_counts(void **state)
{
    good("architecture: i386\ncreation_date: 0\narchitecture: arm64\ncreation_date: 5\n", "aarch64", 5);
    bad("architecture: amd64\ncreation_date: 5\ncreation_date: 0\n", "Missing creation date");
}

static json_t *read_good(const char *text, size_t len)
{
    json_t *metadata = NULL;
    struct error err = ERROR_INIT;
    if (metadata_read(text, len, &metadata, &err) != STATUS_OK) {
        fail_msg("%s", err.text);
    }
    return metadata;
}

static void templates(void **state)
{
    static const char text[] =
        "architecture: x86_64\ncreation_date: 5\nproperties:\n  n: 7\n  yes: no\n  empty:\ntemplates:\n"
        "  /etc/hostname:\n    when: [create, copy]\n    template: hostname.tpl\n"
        "  /a: {when: [start], create_only: yes, template: a.tpl, properties: {text: \"a\\nb: #c\\n\", n: 010}}\n";
    json_t *metadata = read_good(text, strlen(text));
    const json_t *one = json_object_get(json_object_get(metadata, "templates"), "/a");
    assert_true(json_is_true(json_object_get(one, "create_only")));
    assert_string_equal(json_string_value(json_object_get(json_object_get(one, "properties"), "n")), "010");
    assert_string_equal(json_string_value(json_object_get(json_object_get(metadata, "properties"), "yes")), "no");
    struct buf yaml = {0};
    struct error err = ERROR_INIT;
    assert_int_equal(metadata_write(metadata, &yaml, &err), STATUS_OK);
    json_t *again = read_good(yaml.data, yaml.len);
    assert_true(json_equal(metadata, again));
    buf_free(&yaml);
    json_decref(again);
    json_decref(metadata);
    bad("templates: {/a: {when: start, template: x}}", "\"when\" of template \"/a\" is not a list");
    bad("templates: {/a: {when: [start]}}", "template \"/a\" names no template file");
    bad("templates: {/a: {template: ../metadata.yaml}}", "outside the templates directory: \"../metadata.yaml\"");
    bad("templates: {/a: {template: b/..}}", "outside the templates directory: \"b/..\"");
    bad("templates: {/a: {template: /etc/passwd}}", "outside the templates directory: \"/etc/passwd\"");
    bad("templates: {/a: {template: x, create_only: maybe}}", "\"create_only\" of template \"/a\"");
    bad("templates: [1]", "templates is not a map");
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(required), cmocka_unit_test(the_last_one_counts), cmocka_unit_test(templates)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
