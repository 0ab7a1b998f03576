/* See host_facts.h. */
#include "host_facts.h"

#include "proto/core/core.h"
#include <sched.h>
#include <stdlib.h>
#include <string.h>

enum { GENERATED_DIGITS_MIN = 8 };

static int compare_facts(const void *a, const void *b)
{
    const struct host_fact *x = a, *y = b;
    if (x->kind != y->kind) {
        return x->kind < y->kind ? -1 : 1;
    }
    return strcmp(x->name, y->name);
}

struct host_facts *host_facts_create(const struct host_fact *facts, size_t count)
{
    size_t text_bytes = 0;
    for (size_t i = 0; i < count; i++) {
        text_bytes += strlen(facts[i].name) + 1;
    }
    struct host_facts *set = xcalloc(1, sizeof *set + count * sizeof *facts + text_bytes);
    char *text = (char *)&set->items[count];
    atomic_init(&set->references, 1);
    for (size_t i = 0; i < count; i++) {
        set->items[i] = (struct host_fact){facts[i].kind, facts[i].traits, text};
        text = stpcpy(text, facts[i].name) + 1;
    }
    qsort(set->items, count, sizeof *set->items, compare_facts);
    for (size_t i = 0; i < count; i++) {
        if (set->count == 0 || compare_facts(&set->items[set->count - 1], &set->items[i]) != 0) {
            set->items[set->count++] = set->items[i];
        }
    }
    return set;
}

struct host_facts *host_facts_ref(struct host_facts *facts)
{
    if (facts != NULL) {
        atomic_fetch_add(&facts->references, 1);
    }
    return facts;
}

void host_facts_unref(struct host_facts *facts)
{
    if (facts != NULL && atomic_fetch_sub(&facts->references, 1) == 1) {
        free(facts);
    }
}

bool host_facts_equal(const struct host_facts *a, const struct host_facts *b)
{
    if (a == b || a == NULL || b == NULL) {
        return a == b;
    }
    if (a->count != b->count) {
        return false;
    }
    for (size_t i = 0; i < a->count; i++) {
        if (a->items[i].traits != b->items[i].traits || compare_facts(&a->items[i], &b->items[i]) != 0) {
            return false;
        }
    }
    return true;
}

/* Returns false if the list has a CPU that no host can have. */
static bool read_cpus(const char *list, cpu_set_t *out)
{
    CPU_ZERO(out);
    for (char *end = NULL; *list != '\0'; list = *end != '\0' ? end + 1 : end) {
        const long first = strtol(list, &end, 10), last = *end == '-' ? strtol(end + 1, &end, 10) : first;
        if (first < 0 || last >= CPU_SETSIZE) {
            return false;
        }
        for (long cpu = first; cpu <= last; cpu++) {
            CPU_SET((size_t)cpu, out);
        }
    }
    return true;
}

static bool find_cpus(const struct host_facts *facts, const char *list, uint32_t *traits)
{
    size_t end = facts->count;
    while (end > 0 && facts->items[end - 1].kind > SOURCE_CPUS) {
        end--;
    }
    cpu_set_t online, wanted;
    if (end == 0 || facts->items[end - 1].kind != SOURCE_CPUS || !read_cpus(facts->items[end - 1].name, &online)) {
        return false;
    }
    const bool is_possible = read_cpus(list, &wanted);
    CPU_AND(&online, &online, &wanted);
    *traits = is_possible && CPU_EQUAL(&online, &wanted) ? TRAIT_PRESENT : 0;
    return true;
}

bool host_facts_find(const struct host_facts *facts, enum source_kind kind, const char *name, uint32_t *traits)
{
    *traits = 0;
    if (facts == NULL) {
        return false;
    }
    if (kind == SOURCE_CPUS) {
        return find_cpus(facts, name, traits);
    }
    const struct host_fact key = {.kind = kind, .name = name};
    const struct host_fact *found = bsearch(&key, facts->items, facts->count, sizeof key, compare_facts);
    if (found == NULL) {
        return kind == SOURCE_INTERFACE && !interface_is_of_instance(name);
    }
    *traits = found->traits;
    return true;
}

bool interface_is_of_instance(const char *name)
{
    if (!str_prefix(name, "veth") && !str_prefix(name, "tap")) {
        return false;
    }
    const char *digits = name + strlen(name[0] == 'v' ? "veth" : "tap");
    const size_t count = strspn(digits, "0123456789abcdef");
    return count >= GENERATED_DIGITS_MIN && digits[count] == '\0';
}

bool disk_follows_mounts(const char *propagation)
{
    return propagation != NULL && (strstr(propagation, "shared") != NULL || strstr(propagation, "slave") != NULL);
}
