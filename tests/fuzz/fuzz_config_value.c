/* A text as the value of every type of configuration key and device option, and in the parsers that apply values. */
#include "fuzz.h"
#include "server/model/expiry.h"
#include "server/model/instances/id_ranges.h"
#include "server/model/keys/key_catalog.h"
#include "server/model/schedule.h"

enum { TYPES_MAX = 512, NOW_S = 1800000000 };

static const struct config_key *samples[TYPES_MAX]; /* one key of each type */
static size_t sample_count;

static void add_sample(const struct config_key *key)
{
    for (size_t i = 0; i < sample_count; i++) {
        if (samples[i]->type == key->type) {
            return;
        }
    }
    must(sample_count < TYPES_MAX);
    samples[sample_count++] = key;
}

int LLVMFuzzerInitialize(int *argc, char ***argv)
{
    for (size_t i = 0; i < key_section_count; i++) {
        for (size_t k = 0; k < key_sections[i].table->count; k++) {
            add_sample(&key_sections[i].table->keys[k]);
        }
    }
    return 0;
}

static void validate(const struct config_key *sample, const char *text)
{
    struct config_key row = *sample;
    const struct config_key *found = NULL;
    struct error err = ERROR_INIT;
    row.name = "key";
    const enum key_verdict verdict =
        key_validate(&(struct key_table){.keys = &row, .count = 1}, NULL, row.name, text, &found, &err);
    must(verdict != KEY_UNKNOWN);
    if (verdict == KEY_CHECK_FAILED) {
        must_tell(err);
    }
}

static void apply(const char *text)
{
    struct id_ranges ids = {0};
    int64_t time_ns = 0;
    if (schedule_check(text, ERROR_IGNORED) == STATUS_OK) {
        schedule_due_in(NULL, text, NOW_S / 60, 1);
    }
    expiry_add(text, INT64_C(1000000000) * NOW_S, &time_ns);
    id_ranges_plain(&ids, 100000, 100000, 65536);
    if (id_ranges_add_lines(&ids, text, ERROR_IGNORED) == STATUS_OK) {
        must(id_ranges_inside(&ids, false, id_ranges_outside(&ids, false, 1000)) == 1000);
    }
    id_ranges_free(&ids);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    char *text = fuzz_text(data, len);
    for (size_t i = 0; i < sample_count; i++) {
        validate(samples[i], text);
    }
    apply(text);
    free(text);
    return 0;
}
