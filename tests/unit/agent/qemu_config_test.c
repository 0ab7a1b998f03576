/* The syntax of raw.qemu and raw.qemu.conf, the choice of firmware, and the firmware's variables. */
#include "server/agent/qemu/machine.h"
#include "server/model/machines/raw_qemu.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
/* cmocka needs the headers above */
#include <cmocka.h>

static void test_arguments(void **state)
{
    static const struct {
        const char *text, *words; /* NULL if the text is refused */
    } cases[] = {
        {"", "[]"},
        {" -a\tb\n-c ", "[\"-a\",\"b\",\"-c\"]"},
        {"'a b'c \"d 'e\" f\\ g ''", "[\"a bc\",\"d 'e\",\"f g\",\"\"]"},
        {"-a \\\n -b", "[\"-a\",\"-b\"]"},
        {"$(a) `b` *", "[\"$(a)\",\"`b`\",\"*\"]"},
        {"'open", NULL},
        {"end\\", NULL},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        struct error err = ERROR_INIT;
        json_t *words = raw_qemu_arguments(cases[i].text, &err);
        char *text = json_dumps(words, JSON_COMPACT);
        if (cases[i].words != NULL) {
            assert_string_equal(text, cases[i].words);
        } else {
            assert_null(words);
            assert_int_equal(err.code, STATUS_INVALID_ARGUMENT);
        }
        free(text);
        json_decref(words);
    }
}

#define FIRST "[global]\nn = \"0\"\n\n"
#define SECOND "[global]\nn = \"1\"\n\n"
#define GPU "[device \"gpu\"]\nn = \"2\"\n\n"

static void test_overrides(void **state)
{
    static const char *const headers[] = {"global", "global", "device \"gpu\""};
    static const struct {
        const char *text, *result; /* NULL if the text is refused */
    } cases[] = {
        {"# nothing\n", FIRST SECOND GPU},
        {"[device \"gpu\"]", FIRST SECOND},
        {"[device \"gpu\"]\nn = \"\"\nm=3", FIRST SECOND "[device \"gpu\"]\nm = \"3\"\n\n"},
        {"[global]\n[global][1]\nn = \"5\"", "[global]\nn = \"5\"\n\n" GPU},
        {"[global][7]\nn = \"7\"", FIRST SECOND GPU "[global]\nn = \"7\"\n\n"},
        {"n = 1", NULL},
        {"[global", NULL},
        {"[global][x]", NULL},
        {"[global]\nn", NULL},
        {"[global]\nn = \"a\" \"b\"", NULL},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        struct error err = ERROR_INIT;
        json_t *sections = json_array();
        for (size_t n = 0; n < countof(headers); n++) {
            json_object_set_new(raw_qemu_add_section(sections, headers[n]), "n", json_sprintf("%zu", n));
        }
        assert_int_equal(raw_qemu_override(sections, cases[i].text, &err),
                         cases[i].result != NULL ? STATUS_OK : STATUS_INVALID_ARGUMENT);
        char *text = raw_qemu_format(sections);
        if (cases[i].result != NULL) {
            assert_string_equal(text, cases[i].result);
        }
        free(text);
        json_decref(sections);
    }
}

static void test_missing_firmware(void **state)
{
    struct error err = ERROR_INIT;
    struct firmware firmware;
    struct arena arena;
    arena_init(&arena);
    assert_int_equal(firmware__find("/nonexistent", true, &arena, &firmware, &err), STATUS_FAILED_PRECONDITION);
    assert_non_null(strstr(err.text, "install the package ovmf"));
    arena_clear(&arena);
}

static char volume[] = "/tmp/covey-variables-XXXXXX";
static const char platform_key[] = "\x03\x2b\x8cP\0K\0\0", own_variable[] = "X\0\0\0mine";

static void prepare(const struct firmware *firmware, struct buf *store)
{
    struct error err = ERROR_INIT;
    if (store->len > 0) {
        assert_int_equal(file_write_atomic("./qemu.nvram", store->data, store->len, 0600, &err), STATUS_OK);
    }
    buf_free(store);
    assert_int_equal(variables__prepare(firmware, volume, &err), STATUS_OK);
    assert_int_equal(file_read("qemu.nvram", 1 << 20, store, &err), STATUS_OK);
}

static void expect_variables(const struct buf *store, bool with_key)
{
    assert_non_null(memmem(store->data, store->len, own_variable, sizeof own_variable - 1));
    assert_int_equal(memmem(store->data, store->len, platform_key, sizeof platform_key) != NULL, with_key);
}

/* Turns an empty store into that of a 2 MB firmware, with one variable. */
static void shrink_and_fill(struct buf *store)
{
    const unsigned char header[60] = {0xaa, 0x55, 0x3f, [4] = 7, [36] = 4, [40] = 4}, size[4] = {0xb8, 0xdf};
    store->len = 128 << 10;
    memcpy(store->data + 88, size, sizeof size);
    memcpy(store->data + 100, header, sizeof header);
    memcpy(store->data + 160, own_variable, sizeof own_variable - 1);
}

/* Uses the distribution's firmware. */
static void test_variables(void **state)
{
    struct error err = ERROR_INIT;
    struct firmware secure, plain;
    struct buf store = {0}, enrolled = {0};
    struct arena arena;
    arena_init(&arena);
    assert_int_equal(firmware__find("", true, &arena, &secure, &err), STATUS_OK);
    assert_int_equal(firmware__find("", false, &arena, &plain, &err), STATUS_OK);
    assert_true(secure.secure_boot && secure.needs_smm && !plain.secure_boot && !plain.needs_smm);
    assert_non_null(mkdtemp(volume));
    const char *rootfs = arena_printf(&arena, "%s/rootfs", volume);
    assert_true(dir_make(rootfs, 0700, &err) == STATUS_OK && chdir(rootfs) == 0);
    prepare(&plain, &store);
    const size_t size = store.len;
    shrink_and_fill(&store);
    prepare(&plain, &store);
    assert_int_equal(store.len, size);
    assert_int_equal(access("qemu.nvram.previous", F_OK), 0);
    expect_variables(&store, false);
    prepare(&secure, &enrolled);
    expect_variables(&enrolled, true);
    buf_free(&store);
    prepare(&plain, &store);
    expect_variables(&store, false);
    prepare(&plain, &enrolled); /* as if the guest had enrolled the keys */
    expect_variables(&enrolled, true);

    memset(store.data + 136, 0xff, 8); /* the lengths of the first variable */
    prepare(&secure, &store);
    store.len = 50;
    prepare(&plain, &store);
    assert_int_equal(store.len, size);
    assert_int_equal(access("qemu.nvram.damaged", F_OK), 0);
    assert_true(chdir("/") == 0 && dir_remove_all(volume, &err) == STATUS_OK);
    buf_free(&store);
    buf_free(&enrolled);
    arena_clear(&arena);
}

/* Returns whether QEMU accepts the memory that a machine gets on a CPU with such addresses. */
static bool qemu_accepts_bounds(json_int_t gib, long address_bits, json_int_t slots)
{
    enum { OUTPUT_BYTES_MAX = 1 << 16, QEMU_MS_MAX = 60 * 1000 };
    struct error err = ERROR_INIT;
    struct process_result result = {0};
    json_t *limits = json_pack("{s:i, s:I}", "cpus", 1, "memory", gib << 30);
    json_t *bounds = machine__size_bounds(limits, address_bits);
    assert_int_equal(json_integer_value(json_object_get(bounds, "memory_slots")), slots);
    char *cpu = xasprintf("qemu64,phys-bits=%ld", address_bits);
    char *back_end = xasprintf("memory-backend-memfd,id=memory,size=%lldG", gib);
    char *memory = xasprintf("%lldG,slots=%lld,maxmem=%lldB", gib, slots,
                             json_integer_value(json_object_get(bounds, "max_memory")));
    const char *const argv[] = {machine__find_qemu(&err),
                                "-S",
                                "-nodefaults",
                                "-display",
                                "none",
                                "-accel",
                                "tcg",
                                "-machine",
                                "q35,memory-backend=memory",
                                "-object",
                                back_end,
                                "-cpu",
                                cpu,
                                "-m",
                                memory,
                                "-qmp",
                                "stdio",
                                NULL};
    assert_int_equal(process_run(argv, NULL, "{'execute':'qmp_capabilities'}{'execute':'quit'}\n", OUTPUT_BYTES_MAX,
                                 QEMU_MS_MAX, &result, &err),
                     STATUS_OK);
    const bool accepted = result.exit_code == 0;
    process_result_free(&result);
    free(memory);
    free(back_end);
    free(cpu);
    json_decref(bounds);
    json_decref(limits);
    return accepted;
}

/* Some Celerons and Atoms have 36 bits. */
static void test_short_addresses(void **state)
{
#ifndef __x86_64__
    skip(); /* virtual machines need x86-64 */
#endif
    assert_true(qemu_accepts_bounds(1, 36, 16));
    assert_true(qemu_accepts_bounds(12, 36, 0));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_arguments), cmocka_unit_test(test_overrides),
                                       cmocka_unit_test(test_missing_firmware), cmocka_unit_test(test_variables),
                                       cmocka_unit_test(test_short_addresses)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
