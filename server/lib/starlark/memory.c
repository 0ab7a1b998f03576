/* The arena of an evaluation, its limits, and the handling of failures.
 *
 * Nothing is freed individually. A failure jumps out from wherever it happens, and starlark_close() frees the chunks.
 * Only the blocks that a list or dict has outgrown are reused, by size. */
#include "core.h"
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

enum {
    CHUNK_BYTES = 32 << 10,
    CHUNK_BYTES_MAX = 1 << 20,
    TICK_STEPS = 4096 /* between checks of the clock */
};

static void chunk_add(struct starlark *run, size_t bytes)
{
    size_t size = run->chunks == NULL ? CHUNK_BYTES : run->chunks->size * 2;
    if (size > CHUNK_BYTES_MAX) {
        size = CHUNK_BYTES_MAX;
    }
    if (bytes > SIZE_MAX / 4) {
        run__limit(run, STARLARK_OUT_OF_MEMORY);
    }
    if (size < bytes + sizeof(struct chunk) + 16) {
        size = bytes + sizeof(struct chunk) + 16;
    }
    if (size > run->memory_max - run->memory) {
        size = bytes + sizeof(struct chunk) + 16;
    }
    if (size > run->memory_max - run->memory) {
        run__limit(run, STARLARK_OUT_OF_MEMORY);
    }
    struct chunk *chunk = malloc(size);
    if (chunk == NULL) {
        run__limit(run, STARLARK_OUT_OF_MEMORY);
    }
    chunk->size = size;
    chunk->next = run->chunks;
    run->chunks = chunk;
    run->memory += size;
    run->at = (char *)(((uintptr_t)(chunk + 1) + 15) & ~(uintptr_t)15);
    run->end = (char *)chunk + size;
}

void *run__allocate(struct starlark *run, size_t bytes)
{
    if (run->at == NULL || bytes > (size_t)(run->end - run->at)) {
        chunk_add(run, bytes);
    }
    void *made = run->at;
    size_t taken = (bytes + 15) & ~(size_t)15;
    run->at = taken > (size_t)(run->end - run->at) ? run->end : run->at + taken;
    return made;
}

static unsigned size_class(size_t bytes)
{
    return bytes <= 16 ? 4 : 64 - (unsigned)__builtin_clzll(bytes - 1);
}

void *run__block(struct starlark *run, size_t bytes)
{
    unsigned class = size_class(bytes);
    if (class >= ROOM_CLASSES) {
        run__limit(run, STARLARK_OUT_OF_MEMORY);
    }
    void *block = run->spare[class];
    if (block == NULL) {
        return run__allocate(run, (size_t)1 << class);
    }
    memcpy(&run->spare[class], block, sizeof(void *));
    return block;
}

void run__release(struct starlark *run, void *block, size_t bytes)
{
    if (block == NULL) {
        return;
    }
    unsigned class = size_class(bytes);
    memcpy(block, &run->spare[class], sizeof(void *));
    run->spare[class] = block;
}

void run__chunks_free(struct chunk *chunks)
{
    while (chunks != NULL) {
        struct chunk *next = chunks->next;
        free(chunks);
        chunks = next;
    }
}

uint64_t run__now_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;
}

/* Called when `steps` have made `left` negative. */
void run__tick(struct starlark *run, int64_t steps)
{
    int64_t counted = TICK_STEPS - run->left;
    if (steps > counted) {
        counted = steps;
    }
    run->steps += (uint64_t)counted;
    run->left = TICK_STEPS;
    if (run->steps > run->steps_max) {
        run__limit(run, STARLARK_TOO_MANY_STEPS);
    }
    if (run__now_ms() >= run->deadline_ms) {
        run__limit(run, STARLARK_TIMEOUT);
    }
}

/* Lists the active calls, outermost first. */
static void write_traceback(struct starlark *run)
{
    struct starlark_error *error = &run->error;
    const char *last = run->frame != NULL && run->frame->builtin ? run->frame->name : NULL;
    struct frame *reversed = NULL;
    struct frame *frame = last != NULL ? run->frame->up : run->frame;
    while (frame != NULL) {
        struct frame *up = frame->up;
        frame->up = reversed;
        reversed = frame;
        frame = up;
    }
    size_t len = (size_t)snprintf(error->traceback, sizeof(error->traceback), "Traceback (most recent call last):\n");
    /* Reserve space for the last line. */
    const size_t max = sizeof(error->traceback) - sizeof(error->text) - 128;
    for (frame = reversed; frame != NULL && len < max; frame = frame->up) {
        if (frame->builtin) {
            len += (size_t)snprintf(error->traceback + len, max - len, "  <builtin>: in %s\n", frame->name);
        } else {
            len += (size_t)snprintf(error->traceback + len, max - len, "  %s:%u:%u: in %s\n", error->file,
                                    frame->place.line, frame->place.column, frame->name);
        }
    }
    if (len >= max) {
        len = max - 1;
        error->traceback[len++] = '\n';
    }
    snprintf(error->traceback + len, sizeof(error->traceback) - len, "Error%s%.64s: %s", last != NULL ? " in " : "",
             last != NULL ? last : "", error->text);
}

/* A truncated text must not end within a character. */
static void trim_text(char *text, size_t size)
{
    size_t len = strlen(text);
    if (len + 1 < size) {
        return;
    }
    while (len > 0 && ((unsigned char)text[len - 1] & 0xc0) == 0x80) {
        len--;
    }
    if (len > 0 && (unsigned char)text[len - 1] >= 0xc0) {
        len--;
    }
    text[len] = '\0';
}

[[noreturn]] static void abort_evaluation(struct starlark *run, enum starlark_status status)
{
    struct starlark_error *error = &run->error;
    error->status = status;
    trim_text(error->text, sizeof(error->text));
    for (const struct frame *frame = run->frame; frame != NULL; frame = frame->up) {
        if (!frame->builtin) {
            error->line = frame->place.line;
            error->column = frame->place.column;
            break;
        }
    }
    write_traceback(run);
    run->frame = NULL;
    longjmp(*run->out, 1);
}

void run__limit(struct starlark *run, enum starlark_status status)
{
    static const char *const texts[] = {
        [STARLARK_TOO_MANY_STEPS] = "too many steps",
        [STARLARK_OUT_OF_MEMORY] = "out of memory",
        [STARLARK_TOO_DEEP] = "nesting is too deep",
        [STARLARK_TIMEOUT] = "timeout",
    };
    snprintf(run->error.text, sizeof(run->error.text), "%s", texts[status]);
    abort_evaluation(run, status);
}

void run__refuse(struct starlark *run, struct place place, const char *format, ...)
{
    struct starlark_error *error = &run->error;
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(error->text, sizeof(error->text), format, arguments);
    va_end(arguments);
    trim_text(error->text, sizeof(error->text));
    error->status = STARLARK_REFUSED;
    error->line = place.line;
    error->column = place.column;
    snprintf(error->traceback, sizeof(error->traceback), "%s:%u:%u: %s", error->file, place.line, place.column,
             error->text);
    longjmp(*run->out, 1);
}

void run__fail(struct starlark *run, const char *format, ...)
{
    size_t len = 0;
    if (run->frame != NULL && run->frame->builtin && !run->frame->plain) {
        len = (size_t)snprintf(run->error.text, sizeof(run->error.text), "%.64s: ", run->frame->name);
    }
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(run->error.text + len, sizeof(run->error.text) - len, format, arguments);
    va_end(arguments);
    abort_evaluation(run, STARLARK_FAILED);
}

void run__fail_plainly(struct starlark *run, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(run->error.text, sizeof(run->error.text), format, arguments);
    va_end(arguments);
    abort_evaluation(run, STARLARK_FAILED);
}
