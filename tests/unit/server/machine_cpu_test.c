/* The CPU that members agree on, and the hosts on which a machine cannot continue. */
#include "server/model/machines/machine_cpu.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stddef.h>
/* cmocka needs the headers above */
#include <cmocka.h>

#define OLD "kvm,vendor=GenuineIntel,model=60,phys-bits=46,aes,avx,hle"
#define NEW "kvm,vendor=GenuineIntel,model=143,phys-bits=39,aes,avx,avx2,avx512f"
#define COMMON "kvm,vendor=GenuineIntel,model=60,phys-bits=39,aes,avx"

static const struct machine_model old_host = {OLD, "pc-q35-7.2,pc-q35-7.1"},
                                  new_host = {NEW, "pc-q35-10.0,pc-q35-7.2,pc-q35-7.1"};

static void test_both_hosts_run_the_intersection(void **state)
{
    struct arena arena;
    arena_init(&arena);
    const struct machine_model results[] = {machine_model_intersect(old_host, new_host, &arena),
                                            machine_model_intersect(new_host, old_host, &arena)};
    for (size_t i = 0; i < countof(results); i++) {
        assert_string_equal(results[i].cpu, COMMON);
        assert_string_equal(results[i].versions, "pc-q35-7.2,pc-q35-7.1");
    }
    assert_null(machine_model_misfit(old_host, COMMON, "pc-q35-7.2", &arena));
    assert_null(machine_model_misfit(new_host, COMMON, "pc-q35-7.2", &arena));
    assert_string_equal(machine_model_intersect(old_host, (struct machine_model){OLD, "pc-q35-2.4"}, &arena).versions,
                        old_host.versions);
    arena_clear(&arena);
}

static void test_misfits_are_named(void **state)
{
    static const struct {
        const char *cpu, *version, *reason;
    } cases[] = {
        {NEW, "pc-q35-7.2", "its CPU lacks flags that the machine uses: avx2,avx512f"},
        {COMMON ",a,b,c,d,e,f,g,h,i,j", "pc-q35-7.2",
         "its CPU lacks flags that the machine uses: a,b,c,d,e,f,g,h and 2 more"},
        {COMMON ",pmu=on", "pc-q35-7.2", "its CPU lacks flags that the machine uses: pmu=on"},
        {COMMON, "pc-q35-10.0", "its QEMU lacks the machine version pc-q35-10.0"},
        {COMMON, "pc-q35-7", "its QEMU lacks the machine version pc-q35-7"},
        {"kvm,vendor=GenuineIntel,phys-bits=52", "pc-q35-7.2", "its CPU has 46 address bits, but the machine uses 52"},
        {"kvm,vendor=AuthenticAMD,aes", "pc-q35-7.2", "its CPU is from another vendor"},
        {"tcg,vendor=GenuineIntel,aes", "pc-q35-7.2", "it uses KVM, but the machine is emulated"},
    };
    struct arena arena;
    arena_init(&arena);
    for (size_t i = 0; i < countof(cases); i++) {
        const char *reason = machine_model_misfit(old_host, cases[i].cpu, cases[i].version, &arena);
        assert_non_null(reason);
        assert_string_equal(reason, cases[i].reason);
    }
    arena_clear(&arena);
}

static void test_lists_are_plain_words(void **state)
{
    static const char *const refused[] = {NULL, "", "aes,,avx", "aes avx", "aes;type=pc", "aes\n"};
    assert_true(machine_list_valid(NEW));
    for (size_t i = 0; i < countof(refused); i++) {
        assert_false(machine_list_valid(refused[i]));
    }
}

static void test_shortfalls_are_named(void **state)
{
    struct arena arena;
    arena_init(&arena);
    assert_string_equal(machine_model_shortfall(new_host, old_host, &arena),
                        "avx2,avx512f, the machine version pc-q35-10.0");
    assert_string_equal(machine_model_shortfall(old_host, new_host, &arena), "hle, 46 address bits");
    assert_null(machine_model_shortfall((struct machine_model){COMMON, "pc-q35-7.2"}, new_host, &arena));
    arena_clear(&arena);
}

static void test_baseline_restricts_flags(void **state)
{
    static const char cpu[] = "kvm,family=6,aes,avx,kvmclock,lahf-lm,lm,sse4.2,vmx,vmx-ept";
    static const struct {
        const char *baseline, *changes, *result;
    } cases[] = {
        {"lm,sse4.2,3dnow", "", "kvm,family=6,kvmclock,lm,sse4.2"},
        {"lm,sse4.2", "+aes,lahf_lm,-sse4_2,avx512f,vmx", "kvm,family=6,aes,kvmclock,lahf-lm,lm,vmx,vmx-ept"},
        {NULL, "-avx,-vmx,-kvm,-kvmclock", "kvm,family=6,aes,lahf-lm,lm,sse4.2"},
    };
    struct arena arena;
    arena_init(&arena);
    for (size_t i = 0; i < countof(cases); i++) {
        assert_string_equal(machine_cpu_restrict(cpu, cases[i].baseline, cases[i].changes, &arena), cases[i].result);
    }
    arena_clear(&arena);
}

static void test_hidden_flags(void **state)
{
    static const char *const refused[] = {"pmu=on",        "phys-bits=35", "phys-bits=53",
                                          "phys-bits=39x", "phys-bits=",   "phys-bits=39,pmu=on"};
    assert_true(machine_hidden_flags_valid("avx2") && machine_hidden_flags_valid("avx2,phys-bits=39,aes"));
    for (size_t i = 0; i < countof(refused); i++) {
        assert_false(machine_hidden_flags_valid(refused[i]));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_both_hosts_run_the_intersection),
                                       cmocka_unit_test(test_misfits_are_named),
                                       cmocka_unit_test(test_shortfalls_are_named),
                                       cmocka_unit_test(test_baseline_restricts_flags),
                                       cmocka_unit_test(test_hidden_flags),
                                       cmocka_unit_test(test_lists_are_plain_words)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
