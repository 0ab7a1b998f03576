/* Runs a fuzz target without libFuzzer: `fuzz_NAME SEED_DIRECTORY MUTATIONS`. It runs every seed, and then random
 * mutations of the seeds. The sequence is the same in every run unless COVEY_SEED changes it. After a finding, the
 * input is in the file SEED_DIRECTORY.input. */
#include "fuzz.h"

#include <fcntl.h>
#include <glob.h>
#include <stdcountof.h>
#include <unistd.h>

enum {
    SEED_BYTES_MAX = 512 << 10, /* the tables of a VHDX file begin at 192 KiB */
    GROWN_BYTES_MAX = 64 << 10,
    CHANGES_MAX = 4,
    PIECE_BYTES_MAX = 32,
};

enum change { FLIP_BIT, SET_BYTE, ERASE, TRUNCATE, INSERT_EDGE, OVERWRITE_EDGE, INSERT_PIECE, CHANGE_KINDS };

/* Texts at the limits of numbers, and the punctuation of the formats. */
static const char *const edges[] = {
    // clang-format off
    "-1", "0", "65536", "2147483648", "9223372036854775807", "99999999999999999999", "1e999", "\xff\xff\xff\xff",
    "\x7f\xff\xff\xff", "\x80", "\n", "\r\n", " ", ",", ":", "/", "..", "%", "\\", "\"", "[", "{", "null",
    // clang-format on
};

struct input {
    uint8_t data[SEED_BYTES_MAX];
    size_t len;
};

static unsigned random_state;

/* For targets that need no initialization. */
__attribute__((weak)) int LLVMFuzzerInitialize(int *argc, char ***argv)
{
    return 0;
}

static size_t below(size_t limit)
{
    return limit > 0 ? (size_t)rand_r(&random_state) % limit : 0;
}

static size_t smaller(size_t a, size_t b)
{
    return a < b ? a : b;
}

/* Replaces up to `count` bytes at `at`. Whatever does not fit into the input is left out. */
static void replace(struct input *input, size_t at, size_t count, const void *data, size_t len)
{
    count = smaller(count, input->len - at);
    len = smaller(len, GROWN_BYTES_MAX - smaller(input->len, GROWN_BYTES_MAX) + count);
    memmove(input->data + at + len, input->data + at + count, input->len - at - count);
    memcpy(input->data + at, data, len);
    input->len = input->len - count + len;
}

static void change(struct input *input, const struct buf *other)
{
    const size_t at = below(input->len);
    const size_t from = below(other->len);
    const char *edge = edges[below(countof(edges))];
    switch (below(CHANGE_KINDS)) {
    case FLIP_BIT:
        input->data[at] ^= (uint8_t)(1U << below(8));
        break;
    case SET_BYTE:
        input->data[at] = (uint8_t)below(UINT8_MAX + 1);
        break;
    case ERASE:
        replace(input, at, 1 + below(PIECE_BYTES_MAX), "", 0);
        break;
    case TRUNCATE:
        input->len = at;
        break;
    case INSERT_EDGE:
        replace(input, at, 0, edge, strlen(edge));
        break;
    case OVERWRITE_EDGE:
        replace(input, at, strlen(edge), edge, strlen(edge));
        break;
    default:
        replace(input, at, 0, other->data + from, smaller(1 + below(PIECE_BYTES_MAX), other->len - from));
    }
}

static void run(const void *data, size_t len, int record)
{
    must(pwrite(record, data, len, 0) == (ssize_t)len && ftruncate(record, (off_t)len) == 0);
    uint8_t *exact = xmalloc(len); /* so that AddressSanitizer reports a read past the end */
    memcpy(exact, data, len);
    LLVMFuzzerTestOneInput(exact, len);
    free(exact);
}

static struct buf *read_seeds(const char *directory, size_t *count)
{
    glob_t files;
    char *pattern = xasprintf("%s/*", directory);
    must(glob(pattern, 0, NULL, &files) == 0);
    struct buf *seeds = xcalloc(files.gl_pathc, sizeof *seeds);
    for (size_t i = 0; i < files.gl_pathc; i++) {
        must(file_read(files.gl_pathv[i], SEED_BYTES_MAX, &seeds[i], ERROR_IGNORED) == STATUS_OK);
        buf_add(&seeds[i], "", 0); /* an empty seed needs a buffer too */
    }
    *count = files.gl_pathc;
    globfree(&files);
    free(pattern);
    return seeds;
}

static void run_mutations(const struct buf *seeds, size_t count, int64_t mutations, int record)
{
    static struct input input;
    for (int64_t i = 0; i < mutations; i++) {
        const struct buf *seed = &seeds[below(count)];
        input.len = seed->len;
        memcpy(input.data, seed->data, seed->len);
        for (size_t left = 1 + below(CHANGES_MAX); left > 0; left--) {
            change(&input, &seeds[below(count)]);
        }
        run(input.data, input.len, record);
    }
}

int main(int argc, char **argv)
{
    int64_t number = 1, mutations = 0;
    const char *given = getenv("COVEY_SEED");
    if (argc != 3 || parse_i64(argv[2], 0, INT64_MAX, &mutations) != 0 ||
        (!str_empty(given) && parse_i64(given, 0, UINT32_MAX, &number) != 0)) {
        fprintf(stderr, "usage: [COVEY_SEED=NUMBER] %s SEED_DIRECTORY MUTATIONS\n", argv[0]);
        return 2;
    }
    random_state = (unsigned)number;
    size_t count = 0;
    struct buf *seeds = read_seeds(argv[1], &count);
    char *path = xasprintf("%s.input", argv[1]);
    const int record = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0644);
    must(record >= 0);
    fprintf(stderr, "The current input is in %s\n", path);
    LLVMFuzzerInitialize(&argc, &argv);
    for (size_t i = 0; i < count; i++) {
        run(seeds[i].data, seeds[i].len, record);
    }
    run_mutations(seeds, count, mutations, record);
    for (size_t i = 0; i < count; i++) {
        buf_free(&seeds[i]);
    }
    free(seeds);
    close(record);
    unlink(path);
    free(path);
    return 0;
}
