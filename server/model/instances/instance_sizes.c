/* See instance_sizes.h. */
#include "instance_sizes.h"
#include "proto/core/hint.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#define BLANKS " \t\r\n,"
enum { CPUS_MAX = 4096, MEMORY_GIB_MAX = 1 << 20 };

/* Reads a decimal number with an optional fraction. */
static int read_number(const char *text, size_t length, float max, float *out)
{
    char number[16], *end;
    if (length == 0 || length >= sizeof number || strspn(text, "0123456789.") < length) {
        return -1;
    }
    memcpy(number, text, length);
    number[length] = '\0';
    *out = strtof(number, &end);
    return *end == '\0' && end != number && isfinite(*out) && *out <= max ? 0 : -1;
}

static int refuse_unknown(const char *type, struct error *err)
{
    error_set(err, STATUS_INVALID_ARGUMENT, "Provided instance type doesn't exist: %.64s", type);
    return error_hint(err, "use CPUs and GiB of memory as in c2-m4, or a name from the setting instances.types");
}

/* "c2-m4" */
static int read_size(const char *type, struct instance_size *out, struct error *err)
{
    float cpus = 0, memory_gib = 0;
    for (const char *at = type; !str_empty(at);) {
        const size_t length = strcspn(at, "-");
        const bool cpu = *at == 'c';
        if (length < 2 || (!cpu && *at != 'm')) {
            return refuse_unknown(type, err);
        }
        if (read_number(at + 1, length - 1, (float)(cpu ? CPUS_MAX : MEMORY_GIB_MAX), cpu ? &cpus : &memory_gib) != 0) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Bad custom instance type: %.64s", type);
        }
        at += length;
        if (*at == '-' && *++at == '\0') {
            return refuse_unknown(type, err);
        }
    }
    if ((cpus > 0 && cpus * 100.0F < 1) || (memory_gib > 0 && memory_gib * 1024.0F < 1)) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Bad custom instance type: %.64s: less than a hundredth of a CPU, or than 1 MB", type);
    }
    *out = (struct instance_size){cpus, memory_gib};
    return STATUS_OK;
}

/* ---- names ---- */

/* CPUs and GiB of memory, as the cloud providers state them. */
static const char clouds[] =
    "aws:t2.nano=c1-m0.5 aws:t2.micro=c1-m1 aws:t2.small=c1-m2 aws:t2.medium=c2-m4 aws:t2.large=c2-m8"
    " aws:t2.xlarge=c4-m16 aws:t2.2xlarge=c8-m32"
    " aws:t3.nano=c2-m0.5 aws:t3.micro=c2-m1 aws:t3.small=c2-m2 aws:t3.medium=c2-m4 aws:t3.large=c2-m8"
    " aws:t3.xlarge=c4-m16 aws:t3.2xlarge=c8-m32"
    " aws:m5.large=c2-m8 aws:m5.xlarge=c4-m16 aws:m5.2xlarge=c8-m32 aws:m5.4xlarge=c16-m64"
    " aws:c5.large=c2-m4 aws:c5.xlarge=c4-m8 aws:c5.2xlarge=c8-m16 aws:c5.4xlarge=c16-m32"
    " aws:r5.large=c2-m16 aws:r5.xlarge=c4-m32 aws:r5.2xlarge=c8-m64 aws:r5.4xlarge=c16-m128"
    " gce:n1-standard-1=c1-m3.75 gce:n1-standard-2=c2-m7.5 gce:n1-standard-4=c4-m15 gce:n1-standard-8=c8-m30"
    " gce:e2-standard-2=c2-m8 gce:e2-standard-4=c4-m16 gce:e2-standard-8=c8-m32"
    " azure:Standard_B1s=c1-m1 azure:Standard_B1ms=c1-m2 azure:Standard_B2s=c2-m4 azure:Standard_B2ms=c2-m8"
    " azure:Standard_D2s_v3=c2-m8 azure:Standard_D4s_v3=c4-m16 azure:Standard_D8s_v3=c8-m32";

struct entry {
    const char *name, *size; /* not terminated */
    size_t name_length, size_length;
};

/* Reads the next entry and advances *at. Returns false at the end. An entry without "=" has no size. */
static bool next_entry(const char **at, struct entry *out)
{
    const char *from = *at + strspn(*at, BLANKS);
    const size_t length = strcspn(from, BLANKS), name = strcspn(from, "=" BLANKS);
    *at = from + length;
    *out = (struct entry){from, from + name + 1, name, name < length ? length - name - 1 : 0};
    return length > 0;
}

/* The "cloud:" prefix is optional. */
static bool entry_has_name(const struct entry *entry, const char *type)
{
    const size_t length = strlen(type);
    const char *colon = memchr(entry->name, ':', entry->name_length), *end = entry->name + entry->name_length;
    return (length == entry->name_length && memcmp(entry->name, type, length) == 0) ||
           (colon != NULL && length == (size_t)(end - colon - 1) && memcmp(colon + 1, type, length) == 0);
}

static const char *find_size(const char *list, const char *type, struct arena *arena)
{
    struct entry entry;
    while (next_entry(&list, &entry)) {
        if (entry_has_name(&entry, type)) {
            return arena_strndup(arena, entry.size, entry.size_length);
        }
    }
    return NULL;
}

int instance_types_check(const char *list, struct error *err)
{
    struct entry entry;
    struct arena arena;
    int status = strlen(list) < INSTANCE_TYPES_BYTES_MAX
                     ? STATUS_OK
                     : error_set(err, STATUS_INVALID_ARGUMENT, "longer than %d bytes", INSTANCE_TYPES_BYTES_MAX - 1);
    arena_init(&arena);
    while (status == STATUS_OK && next_entry(&list, &entry)) {
        struct instance_size parsed;
        const char *size = arena_strndup(&arena, entry.size, entry.size_length);
        if (entry.name_length == 0 || entry.size_length == 0 || read_size(size, &parsed, ERROR_IGNORED) != STATUS_OK) {
            status = error_set(err, STATUS_INVALID_ARGUMENT, "\"%.*s\" is not of the form NAME=cCPUS-mGIB",
                               (int)strcspn(entry.name, BLANKS), entry.name);
        }
    }
    arena_clear(&arena);
    return status;
}

int instance_type_size(const char *type, const char *own, struct instance_size *out, struct arena *arena,
                       struct error *err)
{
    const char *size = find_size(own, type, arena);
    size = size == NULL ? find_size(clouds, type, arena) : size;
    return read_size(size == NULL ? type : size, out, err);
}
