/*
 * Starlark: small programs that users write, run inside of limits and without any input or output of their own.
 *
 * Compile a text, open an evaluation (this runs its top level), call its functions with values that the host made. All
 * memory of an evaluation is one arena: every value lives until starlark_close() and needs no release.
 *
 * A program may be shared by evaluations in several threads; an evaluation belongs to one thread at a time. After a
 * failure an evaluation is over: whatever is asked of it next fails in the same way.
 */
#ifndef COVEY_SERVER_STARLARK_STARLARK_H
#define COVEY_SERVER_STARLARK_STARLARK_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum starlark_status {
    STARLARK_OK,
    STARLARK_REFUSED,        /* the text is no program */
    STARLARK_FAILED,         /* an error of the program while it ran, or its own fail() */
    STARLARK_TOO_MANY_STEPS, /* this and the following: a limit */
    STARLARK_OUT_OF_MEMORY,
    STARLARK_TOO_DEEP,
    STARLARK_TIMEOUT
};

struct starlark_error {
    enum starlark_status status;
    char text[1024]; /* without position: "undefined: foo" */
    char file[64];
    unsigned line, column; /* from 1; column counts characters, not bytes. 0 when there is no position. */
    char traceback[4096];  /* several lines, the outermost call first; for a refused text "FILE:LINE:COLUMN: TEXT" */
};

/* 0 stands for the default. */
struct starlark_limits {
    uint64_t steps;      /* statements, rounds of loops, calls, and long work of built-ins by its length; 10 million */
    size_t memory_bytes; /* 64 MiB */
    size_t stack_bytes;  /* of the thread's stack, for nested calls, expressions and values; 512 KiB */
    unsigned time_ms;    /* from starlark_open() on, by the wall clock; 5 s */
};

/* Only the functions below look inside. */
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

/* What a call brings: `count` values by position, then `named` ones, whose names are read with starlark_argument_name(). */
struct starlark_arguments {
    const struct starlark_value *values;
    size_t count, named;
    const void *names;
};

/* A function of the host. Returns false after starlark_fail(); `result` is None at first. */
struct starlark_function {
    const char *name;
    bool (*call)(struct starlark *run, const struct starlark_arguments *arguments, struct starlark_value *result);
};

/* What an evaluation gets from its host; all may be 0. */
struct starlark_host {
    struct starlark_limits limits;
    void *payload;
    /* A line of print(), without line break. */
    void (*print)(void *payload, const char *line, size_t len);
};

/*
 * Compiles `text`; positions name `file`. `functions` (they must outlive the program) are known to it besides the
 * language's own. After a failure *out is NULL and `error` tells why.
 */
enum starlark_status starlark_compile(struct starlark_program **out, const char *file, const char *text, size_t len,
                                      const struct starlark_function *functions, size_t function_count,
                                      struct starlark_error *error);
void starlark_program_free(struct starlark_program *program);

/* Opens an evaluation and runs the top level; what it defined cannot be changed afterwards. `program` must outlive it. */
enum starlark_status starlark_open(struct starlark **out, const struct starlark_program *program,
                                   const struct starlark_host *host, struct starlark_error *error);
void starlark_close(struct starlark *run);
void *starlark_payload(const struct starlark *run);

/* What the top level defined under this name; false when it did not. */
bool starlark_global(struct starlark *run, const char *name, struct starlark_value *value);
/* The name of a function's parameter, from 0 on; NULL behind the last one, and for what is no function of the program. */
const char *starlark_parameter_name(struct starlark_value function, size_t index);
/* Calls a function: `count` values by position, then one for each of the `named` names. */
enum starlark_status starlark_call(struct starlark *run, struct starlark_value function,
                                   const struct starlark_value *values, size_t count, const char *const *names,
                                   size_t named, struct starlark_value *result, struct starlark_error *error);

/*
 * Makes values. When a limit is reached on the way they return None, and the evaluation has failed: nobody needs to check
 * each of them. Strings are copied; bytes that are no UTF-8 stay as they are.
 */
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
/* A record that programs cannot change: object.name; type(object) is `type`, which must outlive the evaluation. */
struct starlark_value starlark_object(struct starlark *run, const char *type);
void starlark_object_set(struct starlark *run, struct starlark_value object, const char *name,
                         struct starlark_value item);

/* Reads values. */
const char *starlark_type(struct starlark_value value); /* "int", "string", "list", "NoneType", … */
bool starlark_get_bool(struct starlark_value value, bool *truth);
bool starlark_get_int(struct starlark_value value, int64_t *number); /* false too when it has more than 64 bits */
bool starlark_get_float(struct starlark_value value, double *number);
bool starlark_get_string(struct starlark_value value, const char **at, size_t *len); /* not closed by a 0 */
size_t starlark_length(struct starlark_value value); /* of a list, tuple or dict; else 0 */
struct starlark_value starlark_item(struct starlark_value sequence, size_t index); /* of a list or tuple */
/* The next entry of a dict; *at is 0 at first. False at the end. */
bool starlark_entry(struct starlark_value dict, size_t *at, struct starlark_value *key, struct starlark_value *item);
bool starlark_truth(struct starlark_value value);
bool starlark_equal(struct starlark *run, struct starlark_value a, struct starlark_value b);
/* As str() and repr() write it. */
struct starlark_value starlark_str(struct starlark *run, struct starlark_value value);
struct starlark_value starlark_repr(struct starlark *run, struct starlark_value value);

/* For functions of the host. */
const char *starlark_argument_name(const struct starlark_arguments *arguments, size_t index, size_t *len);
/* Ends the evaluation with "FUNCTION: TEXT"; returns false. */
bool starlark_fail(struct starlark *run, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* The same without "FUNCTION: ". */
bool starlark_fail_plainly(struct starlark *run, const char *format, ...) __attribute__((format(printf, 2, 3)));

struct starlark_parameter {
    const char *name;
    const char *type; /* as starlark_type() calls it; NULL: any */
    bool optional;    /* None counts as not given; its value stays what it was */
};
/* Puts the arguments, by position or name, where their parameters are in `values`; fails when they do not fit. */
bool starlark_unpack(struct starlark *run, const struct starlark_arguments *arguments,
                     const struct starlark_parameter *parameters, size_t count, struct starlark_value *values);

#endif
