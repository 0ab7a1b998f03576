/* Starlark: small programs that users write, and that run within limits and without input or output of their own.
 *
 * Compile a text, open an evaluation (which runs its top level), and call its functions with values that the host has
 * created. All memory of an evaluation is one arena, so every value lives until starlark_close() and need not be
 * released.
 *
 * Evaluations in several threads may share a program, but an evaluation belongs to one thread at a time. A failure ends
 * an evaluation: every later request fails in the same way. */
#ifndef COVEY_SERVER_STARLARK_STARLARK_H
#define COVEY_SERVER_STARLARK_STARLARK_H

#include <stddef.h>
#include <stdint.h>

enum starlark_status {
    STARLARK_OK,
    STARLARK_REFUSED,        /* the text is not a valid program */
    STARLARK_FAILED,         /* a run-time error, or the program's own fail() */
    STARLARK_TOO_MANY_STEPS, /* this and the following ones mean that a limit was reached */
    STARLARK_OUT_OF_MEMORY,
    STARLARK_TOO_DEEP,
    STARLARK_TIMEOUT
};

struct starlark_error {
    enum starlark_status status;
    char text[1024]; /* without the position: "undefined: foo" */
    char file[64];
    unsigned line, column; /* from 1, or 0 without a position; columns count characters, not bytes */
    char traceback[4096];  /* several lines, outermost call first; "FILE:LINE:COLUMN: TEXT" for a refused text */
};

/* 0 selects the default. */
struct starlark_limits {
    uint64_t steps;      /* statements, loop iterations, calls, and the work of built-ins by its size; 10 million */
    size_t memory_bytes; /* 64 MiB */
    size_t stack_bytes;  /* of the thread's stack, for nested calls, expressions and values; 512 KiB */
    unsigned time_ms;    /* wall time from starlark_open(); 5 s */
};

/* Opaque: use only the functions below. */
struct starlark_value {
    uint32_t kind;
    union {
        int64_t number;
        double real;
        void *at;
    } as;
};

struct starlark;         /* an evaluation */
struct starlark_program; /* a compiled text */

/* The arguments of a call: `count` positional values, then `named` ones. */
struct starlark_arguments {
    const struct starlark_value *values;
    size_t count, named;
    const void *names;
};

/* A function of the host. It returns false after starlark_fail(). `result` is initially None. */
struct starlark_function {
    const char *name;
    bool (*call)(struct starlark *run, const struct starlark_arguments *arguments, struct starlark_value *result);
};

/* What the host provides to an evaluation. All fields may be 0. */
struct starlark_host {
    struct starlark_limits limits;
    void *payload;
    /* Receives a line of print(), without the line break. */
    void (*print)(void *payload, const char *line, size_t len);
};

/* Compiles `text`, with `file` as its name in positions. The program can call `functions`, which must outlive it, in
 * addition to the built-ins. On failure *out is NULL and `error` has the reason. */
enum starlark_status starlark_compile(struct starlark_program **out, const char *file, const char *text, size_t len,
                                      const struct starlark_function *functions, size_t function_count,
                                      struct starlark_error *error);
void starlark_program_free(struct starlark_program *program);

/* Opens an evaluation and runs the top level, whose definitions are then frozen. `program` must outlive it. */
enum starlark_status starlark_open(struct starlark **out, const struct starlark_program *program,
                                   const struct starlark_host *host, struct starlark_error *error);
void starlark_close(struct starlark *run);
void *starlark_payload(const struct starlark *run);

/* Gets the global with this name. Returns false if there is none. */
bool starlark_global(struct starlark *run, const char *name, struct starlark_value *value);
/* Returns the name of a function's parameter, counting from 0. Returns NULL after the last one, or if the value is not
 * a function of the program. */
const char *starlark_parameter_name(struct starlark_value function, size_t index);
/* Calls a function with `count` positional values, followed by one value for each of the `named` names. */
enum starlark_status starlark_call(struct starlark *run, struct starlark_value function,
                                   const struct starlark_value *values, size_t count, const char *const *names,
                                   size_t named, struct starlark_value *result, struct starlark_error *error);

/* These create values. If a limit is reached, they return None and the evaluation fails, so the caller need not check
 * each result. Strings are copied, including invalid UTF-8. */
struct starlark_value starlark_none(void);
struct starlark_value starlark_bool(bool truth);
struct starlark_value starlark_int(int64_t number);
struct starlark_value starlark_unsigned(struct starlark *run, uint64_t number);
struct starlark_value starlark_float(double number);
struct starlark_value starlark_string(struct starlark *run, const char *at, size_t len);
struct starlark_value starlark_list(struct starlark *run);
void starlark_list_append(struct starlark *run, struct starlark_value list, struct starlark_value item);
struct starlark_value starlark_dict(struct starlark *run);
void starlark_dict_set(struct starlark *run, struct starlark_value dict, struct starlark_value key,
                       struct starlark_value item);
/* An immutable record with fields (object.name). type(object) is `type`, which must outlive the evaluation. */
struct starlark_value starlark_object(struct starlark *run, const char *type);
void starlark_object_set(struct starlark *run, struct starlark_value object, const char *name,
                         struct starlark_value item);

/* These read values. */
const char *starlark_type(struct starlark_value value); /* "int", "string", "list", "NoneType", … */
bool starlark_get_bool(struct starlark_value value, bool *truth);
bool starlark_get_int(struct starlark_value value, int64_t *number); /* also false if it needs more than 64 bits */
bool starlark_get_string(struct starlark_value value, const char **at, size_t *len); /* not null-terminated */
size_t starlark_length(struct starlark_value value); /* of a list, tuple or dict; otherwise 0 */
struct starlark_value starlark_item(struct starlark_value sequence, size_t index); /* of a list or tuple */
bool starlark_truth(struct starlark_value value);
bool starlark_equal(struct starlark *run, struct starlark_value a, struct starlark_value b);
/* These format a value like str() and repr(). */
struct starlark_value starlark_str(struct starlark *run, struct starlark_value value);
struct starlark_value starlark_repr(struct starlark *run, struct starlark_value value);

/* For functions of the host. */
/* Ends the evaluation with "FUNCTION: TEXT"; returns false. */
bool starlark_fail(struct starlark *run, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* The same without "FUNCTION: ". */
bool starlark_fail_plainly(struct starlark *run, const char *format, ...) __attribute__((format(printf, 2, 3)));

struct starlark_parameter {
    const char *name;
    const char *type; /* as starlark_type() returns it; NULL accepts any */
    bool optional;    /* None counts as omitted, and leaves the value unchanged */
};
/* Stores the positional and named arguments in `values`, in the order of the parameters. Fails if they do not match. */
bool starlark_unpack(struct starlark *run, const struct starlark_arguments *arguments,
                     const struct starlark_parameter *parameters, size_t count, struct starlark_value *values);

#endif
