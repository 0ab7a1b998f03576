/* Resolves names among the products of a public image server. */
#include "server/helpers/download/download.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include "proto/core/json_text.h"
#include <cmocka.h>
#include <stdcountof.h>

#define A "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
#define B "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb"
#define C "cccccccccccccccccccccccccccccccccccccccccccccccccccccccccccccccc"
#define D "dddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddd"

#define META(hashes) "\"m\":{\"ftype\":\"lxd.tar.xz\",\"path\":\"x/lxd.tar.xz\",\"size\":10," hashes "}"
#define SQUASHFS "\"s\":{\"ftype\":\"squashfs\",\"path\":\"x/root.squashfs\",\"size\":20}"
#define TAR "\"t\":{\"ftype\":\"root.tar.xz\",\"path\":\"x/root.tar.xz\",\"size\":30}"

static const char products[] =
    "{\"products\":{"
    "\"one\":{\"aliases\":\"debian/12,debian/"
    "bookworm\",\"arch\":\"amd64\",\"os\":\"Debian\",\"release_title\":\"bookworm\",\"versions\":{"
    "\"20240101_0500\":{\"items\":{" META(
        "\"combined_squashfs_sha256\":\"" A
        "\"") "," SQUASHFS "}},"
              "\"20240301_0500\":{\"items\":{" META(
                  "\"combined_squashfs_sha256\":\"" B "\",\"combined_rootxz_sha256\":\"" A
                  "\"") "," SQUASHFS "," TAR "}},"
                        "\"20240401_0500\":{\"items\":{" SQUASHFS
                        "}}}}," /* incomplete, so the newest complete version counts */
                        "\"two\":{\"aliases\":\"debian/12\",\"arch\":\"arm64\",\"os\":\"Debian\",\"versions\":{"
                        "\"20250101\":{\"items\":{" META(
                            "\"combined_rootxz_sha256\":\"" C
                            "\"") "," TAR "}}}},"
                                  "\"three\":{\"aliases\":\"ubuntu/"
                                  "22.04,j\",\"arch\":\"i386\",\"os\":\"ubuntu\",\"versions\":{"
                                  "\"20230101\":{\"items\":{\"c\":{\"ftype\":\"lxd_combined.tar.gz\",\"path\":\"y/"
                                  "all.tar.gz\",\"size\":5,\"sha256\":\"" D "\"}}}}}}}";

static void expect(const char *alias, const char *server, const char *fingerprint, size_t files)
{
    json_t *all = json_loads(products, 0, NULL), *wish = json_pack("{s:s, s:s, s:[s, s]}", "alias", alias, "server",
                                                                   server, "architectures", "x86_64", "i686");
    assert_non_null(all);
    json_t *found = streams_choose(all, wish);
    if (fingerprint == NULL) {
        assert_null(found);
    } else {
        assert_non_null(found);
        assert_string_equal(json_text(found, "fingerprint"), fingerprint);
        assert_int_equal(json_array_size(json_object_get(found, "files")), files);
    }
    json_decref(found);
    json_decref(wish);
    json_decref(all);
}

static void test_names(void **state)
{
    expect("debian/12", "https://images.test", B, 2);
    expect("debian/12/amd64", "https://images.test", B, 2);
    expect("debian/12/arm64", "https://images.test", NULL, 0); /* not for this host */
    expect("debian", "https://images.test", NULL, 0);
    expect("j", "https://images.test", D, 1);
    expect("22.04", "https://images.test", NULL, 0);
    expect("22.04", "https://cloud-images.ubuntu.com/releases", D, 1);
    expect("aaaaaaaa", "https://images.test", A, 2); /* of an older version */
    expect("", "https://images.test", NULL, 0);
}

/* The list for users has one line for each product, with its newest complete version. */
static void test_list(void **state)
{
    static const struct {
        const char *fingerprint, *alias;
        size_t aliases;
    } expected[] = {{B, "debian/12", 2}, {C, "debian/12", 1}, {D, "ubuntu/22.04", 2}};
    json_t *all = json_loads(products, 0, NULL), *images = json_array();
    assert_non_null(all);
    streams_newest(all, NULL, images);
    assert_int_equal(json_array_size(images), 3);
    for (size_t i = 0; i < 3; i++) {
        const json_t *image = json_array_get(images, i), *aliases = json_object_get(image, "aliases");
        assert_string_equal(json_text(image, "fingerprint"), expected[i].fingerprint);
        assert_int_equal(json_array_size(aliases), expected[i].aliases);
        assert_string_equal(json_text(json_array_get(aliases, 0), "name"), expected[i].alias);
    }
    json_decref(images);

    /* Images are listed by the names that launch them, for every architecture. */
    static const struct {
        const char *name, *server;
        size_t count;
    } named[] = {
        {"debian/12", "https://images.test", 2},       {"debian/12/amd64", "https://images.test", 1},
        {"debian/12/arm64", "https://images.test", 1}, {"debian", "https://images.test", 0},
        {"22.04", "https://images.test", 0},           {"22.04", "https://cloud-images.ubuntu.com/releases", 1},
        {"bbbbbbbb", "https://images.test", 1},        {"", "https://images.test", 0}};
    for (size_t i = 0; i < countof(named); i++) {
        json_t *wish = json_pack("{s:s, s:s}", "alias", named[i].name, "server", named[i].server);
        images = json_array();
        streams_newest(all, wish, images);
        assert_int_equal(json_array_size(images), named[i].count);
        json_decref(images);
        json_decref(wish);
    }
    json_decref(all);
}

#define DISK(type) "\"" type "\":{\"ftype\":\"" type "\",\"path\":\"x/" type "\",\"size\":9}"
#define HASH(name, value) "\"combined_" name "_sha256\":\"" value "\""
#define VERSION(serial, hashes, files) "\"" serial "\":{\"items\":{" META(hashes) "," files "}}"

static void test_machines(void **state)
{
    // clang-format off
    static const char text[] =
        "{\"products\":{\"both\":{\"aliases\":\"both\",\"arch\":\"amd64\",\"versions\":{"
        VERSION("20240101", HASH("disk1-img", B) "," HASH("disk-kvm-img", C),
                DISK("disk1.img") "," DISK("disk-kvm.img")) ","
        VERSION("20240201", HASH("squashfs", A), SQUASHFS) "}},"
        "\"one\":{\"aliases\":\"only\",\"arch\":\"amd64\",\"versions\":{"
        VERSION("20240101", HASH("uefi1-img", D), DISK("uefi1.img")) "}}}}";
    // clang-format on
    static const struct {
        const char *name, *type, *fingerprint, *found_type;
    } cases[] = {{"both", "", A, "container"},
                 {"both", "container", A, "container"},
                 {"both", "virtual-machine", C, "virtual-machine"},
                 {"only", "virtual-machine", D, "virtual-machine"},
                 {"only", "container", "", ""},
                 {B, "", B, "virtual-machine"},
                 {A, "virtual-machine", A, "container"}};
    json_t *all = json_loads(text, 0, NULL), *images = json_array();
    for (size_t i = 0; i < countof(cases); i++) {
        json_t *wish =
            json_pack("{s:s, s:s, s:[s]}", "alias", cases[i].name, "type", cases[i].type, "architectures", "x86_64");
        json_t *found = streams_choose(all, wish);
        assert_string_equal(json_text(found, "fingerprint"), cases[i].fingerprint);
        assert_string_equal(json_text(found, "type"), cases[i].found_type);
        json_decref(found);
        json_decref(wish);
    }
    streams_newest(all, NULL, images);
    assert_int_equal(json_array_size(images), 3);
    json_decref(images);
    json_decref(all);
}

static void test_nonsense(void **state)
{
    static const char *const texts[] = {
        "{}", "{\"products\":[]}", "{\"products\":{\"a\":1}}",
        "{\"products\":{\"a\":{\"aliases\":\"x\",\"arch\":\"amd64\",\"versions\":7}}}",
        "{\"products\":{\"a\":{\"aliases\":\",,x\",\"arch\":\"amd64\",\"versions\":{\"\":{\"items\":{\"i\":[]}}}}}}"};
    json_t *wish = json_pack("{s:s, s:[s]}", "alias", "x", "architectures", "x86_64");
    for (size_t i = 0; i < countof(texts); i++) {
        json_t *all = json_loads(texts[i], 0, NULL);
        assert_non_null(all);
        assert_null(streams_choose(all, wish));
        json_t *images = json_array();
        streams_newest(all, NULL, images);
        assert_int_equal(json_array_size(images), 0);
        json_decref(images);
        json_decref(all);
    }
    json_decref(wish);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_names), cmocka_unit_test(test_list),
                                       cmocka_unit_test(test_machines), cmocka_unit_test(test_nonsense)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
