/* See machine_cpu.h. */
#include "machine_cpu.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

#define SVM_FLAGS                                                                                                      \
    "svm,npt,lbrv,svm-lock,nrip-save,tsc-scale,vmcb-clean,flushbyasid,decodeassists,pause-filter,pfthreshold,avic,"    \
    "v-vmsave-vmload,vgif,vnmi,svme-addr-chk"
/* KVM implements these on every CPU since Linux 5.3, and none ties a machine to its host. The emulator has none. */
#define HYPERV_FLAGS                                                                                                   \
    "hv-relaxed=on,hv-vapic=on,hv-spinlocks=0x1fff,hv-vpindex=on,hv-runtime=on,hv-time=on,hv-synic=on,hv-stimer=on,"   \
    "hv-stimer-direct=on,hv-tlbflush=on,hv-ipi=on"
/* The emulator of Debian 12 offers this flag, and that of Debian 13 does not. No CPU has it and no guest uses it. */
#define WITHDRAWN_FLAGS "pcommit"

enum { MISSING_FLAGS_SHOWN = 8, ADDRESS_BITS_MIN = 36, ADDRESS_BITS_MAX = 52 };

struct word {
    const char *text;
    size_t length;
};

static bool next_word(const char **list, struct word *out)
{
    *list += strspn(*list, ", ");
    *out = (struct word){*list, strcspn(*list, ", ")};
    *list += out->length;
    return out->length > 0;
}

static bool has_word(const char *list, struct word wanted)
{
    for (struct word word; next_word(&list, &word);) {
        if (word.length == wanted.length && memcmp(word.text, wanted.text, word.length) == 0) {
            return true;
        }
    }
    return false;
}

/* `prefix` ends with "=". The result is empty if the CPU has no such property. */
static struct word find_property(const char *cpu, const char *prefix)
{
    for (struct word word; next_word(&cpu, &word);) {
        if (str_prefix(word.text, prefix)) {
            return word;
        }
    }
    return (struct word){"", 0};
}

/* Whether the word is one of the properties, whose values a host need not share. */
static bool is_identity(struct word word)
{
    const char *equals = memchr(word.text, '=', word.length);
    return equals != NULL && has_word("vendor,family,model,stepping,min-level,min-xlevel,phys-bits",
                                      (struct word){word.text, (size_t)(equals - word.text)});
}

long machine_cpu_address_bits(const char *cpu)
{
    const struct word word = find_property(cpu, "phys-bits=");
    return word.length > 0 ? strtol(word.text + strlen("phys-bits="), NULL, 10) : 0;
}

static void add_word(struct buf *list, struct word word)
{
    buf_printf(list, "%s%.*s", list->len > 0 ? "," : "", (int)word.length, word.text);
}

static const char *finish(struct buf *list, struct arena *arena)
{
    const char *text = arena_strdup(arena, list->data != NULL ? list->data : "");
    buf_free(list);
    return text;
}

static const char *filter(const char *list, const char *other, bool in_other, struct arena *arena)
{
    struct buf kept = {0};
    for (struct word word; next_word(&list, &word);) {
        if (has_word(other, word) == in_other) {
            add_word(&kept, word);
        }
    }
    return finish(&kept, arena);
}

const char *machine_list_without(const char *list, const char *unwanted, struct arena *arena)
{
    return filter(list, unwanted, false, arena);
}

static bool is_for_nesting(struct word word)
{
    return str_prefix(word.text, "vmx") || has_word(SVM_FLAGS, word);
}

const char *machine_cpu_without_nesting(const char *cpu, struct arena *arena)
{
    struct buf kept = {0};
    for (struct word word; next_word(&cpu, &word);) {
        if (!is_for_nesting(word)) {
            add_word(&kept, word);
        }
    }
    return finish(&kept, arena);
}

/* Linux, and therefore Incus, spells some flags differently. */
static const char *spell_like_qemu(struct word word, struct arena *arena)
{
    static const char *const aliases[][2] = {
        {"sse3", "pni"}, {"sse4-1", "sse4.1"}, {"sse4-2", "sse4.2"}, {"tsc-deadline-timer", "tsc-deadline"}};
    char *flag = arena_printf(arena, "%.*s", (int)word.length, word.text);
    for (char *underscore = strchr(flag, '_'); underscore != NULL; underscore = strchr(underscore, '_')) {
        *underscore = '-';
    }
    for (size_t i = 0; i < countof(aliases); i++) {
        if (str_eq(flag, aliases[i][0])) {
            return aliases[i][1];
        }
    }
    return flag;
}

static const char *list_changes(const char *changes, bool removed, struct arena *arena)
{
    struct buf list = {0};
    for (struct word word; next_word(&changes, &word);) {
        const size_t sign = word.text[0] == '-' || word.text[0] == '+' ? 1 : 0;
        if ((word.text[0] == '-') == removed) {
            buf_printf(&list, "%s,", spell_like_qemu((struct word){word.text + sign, word.length - sign}, arena));
        }
    }
    return finish(&list, arena);
}

static struct word word_of(const char *text)
{
    return (struct word){text, strlen(text)};
}

/* The first word is the accelerator. KVM's own flags stay, and those for nesting follow "vmx" or "svm". */
const char *machine_cpu_restrict(const char *cpu, const char *baseline, const char *changes, struct arena *arena)
{
    const char *allowed =
        arena_printf(arena, "%s,%s", baseline != NULL ? baseline : cpu, list_changes(changes, false, arena));
    const char *removed = list_changes(changes, true, arena);
    allowed = machine_list_without(allowed, removed, arena);
    const bool nests = (has_word(cpu, word_of("vmx")) && has_word(allowed, word_of("vmx"))) ||
                       (has_word(cpu, word_of("svm")) && has_word(allowed, word_of("svm")));
    struct buf kept = {0};
    for (struct word word; next_word(&cpu, &word);) {
        const bool is_wanted = is_for_nesting(word) ? nests : str_prefix(word.text, "kvm") || has_word(allowed, word);
        if (kept.len == 0 || is_identity(word) || (is_wanted && !has_word(removed, word))) {
            add_word(&kept, word);
        }
    }
    return finish(&kept, arena);
}

const char *machine_cpu_with_family(const char *cpu, struct arena *arena)
{
    static const char missing[] = ",family=0,model=0,stepping=0,";
    const char *at = strstr(cpu, missing);
    return at == NULL ? cpu
                      : arena_printf(arena, "%.*s,family=15,model=107,stepping=1,%s", (int)(at - cpu), cpu,
                                     at + strlen(missing));
}

/* QEMU's model "base" has no flags of its own, and never changes. An invariant TSC would prevent moves. */
const char *machine_cpu_option(const char *cpu, struct machine_cpu_extras extras, struct arena *arena)
{
    struct buf option = {0};
    if (str_eq(cpu, MACHINE_CPU_HOST)) {
        buf_printf(&option, "host,invtsc=on%s", extras.hides_nesting ? ",vmx=off,svm=off" : "");
        const char *hidden = extras.hidden_flags != NULL ? extras.hidden_flags : "";
        for (struct word word; next_word(&hidden, &word);) {
            buf_printf(&option, ",%.*s=off", (int)word.length, word.text);
        }
    } else {
        const char *used = machine_list_without(cpu, WITHDRAWN_FLAGS, arena);
        buf_printf(&option, "base,model-id=Virtual CPU%s", used + strcspn(used, ","));
    }
    buf_puts(&option, extras.hyperv && !str_prefix(cpu, "tcg") ? "," HYPERV_FLAGS : "");
    return finish(&option, arena);
}

bool machine_list_valid(const char *text)
{
    const size_t length = text != NULL ? strlen(text) : 0;
    return length > 0 && length < MACHINE_CPU_BYTES_MAX && strstr(text, ",,") == NULL &&
           strspn(text, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.=,") == length;
}

bool machine_hidden_flags_valid(const char *text)
{
    if (!machine_list_valid(text)) {
        return false;
    }
    const char *equals = strchr(text, '=');
    const struct word bits = find_property(text, "phys-bits=");
    return equals == NULL ||
           (equals == strrchr(text, '=') && bits.length == strlen("phys-bits=NN") &&
            machine_cpu_address_bits(text) >= ADDRESS_BITS_MIN && machine_cpu_address_bits(text) <= ADDRESS_BITS_MAX);
}

static bool same_accelerator(const char *a, const char *b)
{
    return has_word(b, (struct word){a, strcspn(a, ",")});
}

bool machine_cpus_alike(const char *a, const char *b)
{
    const struct word vendor = find_property(a, "vendor=");
    return same_accelerator(a, b) &&
           (vendor.length > 0 ? has_word(b, vendor) : find_property(b, "vendor=").length == 0);
}

static size_t count_words(const char *list)
{
    size_t count = 0;
    for (struct word word; next_word(&list, &word);) {
        count++;
    }
    return count;
}

/* The family and model are those of the CPU with fewer flags, which is usually the older one. */
static const char *intersect_cpus(const char *a, const char *b, struct arena *arena)
{
    const bool a_is_older = count_words(a) <= count_words(b);
    const char *older = a_is_older ? a : b, *newer = a_is_older ? b : a;
    const struct word bits =
        find_property(machine_cpu_address_bits(a) <= machine_cpu_address_bits(b) ? a : b, "phys-bits=");
    struct buf common = {0};
    for (struct word word; next_word(&older, &word);) {
        if (str_prefix(word.text, "phys-bits=") && bits.length > 0) {
            add_word(&common, bits);
        } else if (is_identity(word) || has_word(newer, word)) {
            add_word(&common, word);
        }
    }
    return finish(&common, arena);
}

struct machine_model machine_model_intersect(struct machine_model a, struct machine_model b, struct arena *arena)
{
    const char *versions = filter(a.versions, b.versions, true, arena);
    return (struct machine_model){intersect_cpus(a.cpu, b.cpu, arena), *versions != '\0' ? versions : a.versions};
}

/* Returns "" if the host has all. */
static const char *list_missing_flags(const char *host, const char *cpu, struct arena *arena)
{
    struct buf missing = {0};
    size_t count = 0;
    for (struct word word; next_word(&cpu, &word);) {
        if (!is_identity(word) && !has_word(host, word) && count++ < MISSING_FLAGS_SHOWN) {
            add_word(&missing, word);
        }
    }
    if (count > MISSING_FLAGS_SHOWN) {
        buf_printf(&missing, " and %zu more", count - MISSING_FLAGS_SHOWN);
    }
    return finish(&missing, arena);
}

const char *machine_model_shortfall(struct machine_model own, struct machine_model other, struct arena *arena)
{
    const struct word newest = {own.versions, strcspn(own.versions, ",")};
    struct buf text = {0};
    buf_puts(&text, list_missing_flags(other.cpu, machine_list_without(own.cpu, WITHDRAWN_FLAGS, arena), arena));
    if (machine_cpu_address_bits(other.cpu) < machine_cpu_address_bits(own.cpu)) {
        buf_printf(&text, "%s%ld address bits", text.len > 0 ? ", " : "", machine_cpu_address_bits(own.cpu));
    }
    if (!has_word(other.versions, newest)) {
        buf_printf(&text, "%sthe machine version %.*s", text.len > 0 ? ", " : "", (int)newest.length, newest.text);
    }
    const char *lacking = finish(&text, arena);
    return *lacking != '\0' ? lacking : NULL;
}

const char *machine_model_misfit(struct machine_model host, const char *cpu, const char *version, struct arena *arena)
{
    if (!same_accelerator(host.cpu, cpu)) {
        return str_prefix(host.cpu, "kvm") ? "it uses KVM, but the machine is emulated"
                                           : "it emulates, but the machine uses KVM";
    }
    if (!machine_cpus_alike(host.cpu, cpu)) {
        return "its CPU is from another vendor";
    }
    if (!has_word(host.versions, (struct word){version, strlen(version)})) {
        return arena_printf(arena, "its QEMU lacks the machine version %.64s", version);
    }
    if (machine_cpu_address_bits(host.cpu) < machine_cpu_address_bits(cpu)) {
        return arena_printf(arena, "its CPU has %ld address bits, but the machine uses %ld",
                            machine_cpu_address_bits(host.cpu), machine_cpu_address_bits(cpu));
    }
    const char *flags = list_missing_flags(host.cpu, machine_list_without(cpu, WITHDRAWN_FLAGS, arena), arena);
    return *flags != '\0' ? arena_printf(arena, "its CPU lacks flags that the machine uses: %s", flags) : NULL;
}
