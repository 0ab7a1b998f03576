/* The syntax of raw.qemu and raw.qemu.conf, the choice of firmware, and the firmware's variables. */
#include "server/agent/qemu/machine.h"
#include "server/model/raw_qemu.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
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
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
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
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct error err = ERROR_INIT;
        json_t *sections = json_array();
        for (size_t n = 0; n < sizeof headers / sizeof *headers; n++) {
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

/* Marks the last byte of the variables, prepares them for the firmware, and returns whether the mark has survived. */
static bool keeps_variables(const struct firmware *firmware, int fd)
{
    struct error err = ERROR_INIT;
    const off_t last = lseek(fd, 0, SEEK_END) - 1;
    char mark = 'm';
    assert_int_equal(pwrite(fd, &mark, 1, last), 1);
    assert_int_equal(firmware__prepare_variables(firmware, fd, &err), STATUS_OK);
    return pread(fd, &mark, 1, last) == 1 && mark == 'm';
}

/* Uses the distribution's firmware. */
static void test_variables(void **state)
{
    struct error err = ERROR_INIT;
    struct firmware secure, plain;
    struct arena arena;
    arena_init(&arena);
    assert_int_equal(firmware__find("", true, &arena, &secure, &err), STATUS_OK);
    assert_int_equal(firmware__find("", false, &arena, &plain, &err), STATUS_OK);
    assert_true(secure.secure_boot && secure.needs_smm && !plain.secure_boot && !plain.needs_smm);
    const int fd = memfd_create("variables", 0);
    assert_int_equal(firmware__prepare_variables(&secure, fd, &err), STATUS_OK);
    assert_true(keeps_variables(&secure, fd));
    assert_false(keeps_variables(&plain, fd));
    assert_true(keeps_variables(&plain, fd));
    assert_false(keeps_variables(&secure, fd));
    assert_int_equal(ftruncate(fd, 128 << 10), 0); /* the size for an older firmware */
    assert_false(keeps_variables(&secure, fd));
    close(fd);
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
