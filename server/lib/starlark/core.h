/* The types that the files of this directory share: an evaluation, its memory and its values. starlark.h describes
 * their lifetimes. */
#ifndef COVEY_SERVER_STARLARK_CORE_H
#define COVEY_SERVER_STARLARK_CORE_H

#include "starlark.h"
#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

typedef struct starlark_value value_t; /* two machine words, passed by value */

enum kind {
    KIND_UNBOUND, /* an unassigned variable, or a removed entry */
    KIND_NONE,
    KIND_BOOL,
    KIND_INT, /* an integer that fits 64 bits */
    KIND_BIG, /* any other integer (struct big) */
    KIND_FLOAT,
    KIND_STRING, /* struct text, like KIND_BYTES */
    KIND_BYTES,
    KIND_LIST,
    KIND_TUPLE,
    KIND_DICT, /* struct table, like KIND_SET */
    KIND_SET,
    KIND_RANGE,
    KIND_VIEW, /* "abc".elems() and the like */
    KIND_FUNCTION,
    KIND_BUILTIN,
    KIND_OBJECT,
    KIND_CELL /* a variable that an inner function uses; programs never see it */
};

/* A position in the source text. Both numbers start at 1. */
struct place {
    uint32_t line, column;
};

/* A buffer that several strings may share. `text + more` appends in place if `text` still ends the buffer. */
struct room {
    size_t used, size;
    char at[];
};
struct text {
    const char *at;
    size_t len;
    struct room *room; /* NULL if nothing can be appended in place */
    uint32_t hash;     /* 0 until it is computed */
};

struct big {
    bool negative;
    uint32_t len; /* the highest limb is not 0 */
    uint32_t limbs[];
};

/* Decides whether a list, dict or set may be changed. */
struct guard {
    uint32_t iterators; /* the number of active loops over it */
    bool frozen;
};
struct list {
    struct guard guard;
    size_t len, size;
    value_t *items;
};
struct tuple {
    size_t len;
    value_t items[];
};
struct entry {
    value_t key, item; /* a key of KIND_UNBOUND marks a removed entry */
    uint32_t hash;
};
struct table {
    struct guard guard;
    uint32_t len;          /* live entries */
    uint32_t used, size;   /* entries including removed ones, and the capacity */
    uint32_t first;        /* all earlier entries were removed */
    struct entry *entries; /* in the order of insertion */
    uint32_t *slots;       /* hash index with 2 * `size` slots: 0 is free, otherwise the entry's number + 1 */
};
struct range {
    int64_t start, stop, step, len;
};
enum view_type { VIEW_ELEMS, VIEW_ELEM_ORDS, VIEW_CODEPOINTS, VIEW_CODEPOINT_ORDS, VIEW_BYTES };
struct view {
    enum view_type type;
    struct text *text;
};
struct cell {
    value_t value;
};
struct definition; /* tree.h */
struct function {
    const struct definition *definition;
    /* for the last positional parameters, then for all keyword-only ones (KIND_UNBOUND if required) */
    value_t *defaults;
    struct cell **outer;
    bool frozen; /* including everything reachable from it */
};
struct arguments {
    const value_t *values; /* positional ones, then named ones */
    size_t count, named;
    struct text *const *names;
};
typedef value_t builtin_call(struct starlark *run, value_t self, const struct arguments *arguments);
struct builtin {
    const char *name;
    builtin_call *call;
    value_t self;                         /* the receiver of a method */
    const struct starlark_function *host; /* a function of the host */
};
struct field {
    struct text *name;
    value_t value;
};
struct object {
    const char *type;
    size_t len, size;
    struct field *fields;
};

/* An active call. */
struct frame {
    struct frame *up;
    const char *name;
    struct place place; /* the position being evaluated */
    bool builtin;
    bool plain; /* do not prefix errors with the built-in's name */
};

struct chunk {
    struct chunk *next;
    size_t size;
};
enum { ROOM_CLASSES = 40 };

enum { FIELD_NAMES = 256 };

struct starlark {
    /* The arena. Allocation continues at `at`, and released blocks of 2^n bytes wait in `spare[n]`. */
    struct chunk *chunks;
    char *at, *end;
    size_t memory, memory_max;
    void *spare[ROOM_CLASSES];

    int64_t left; /* steps until the next check of the clock */
    uint64_t steps, steps_max, deadline_ms;
    size_t stack_bytes;
    uintptr_t stack_end; /* a lower stack address means that the nesting is too deep */

    struct frame *frame;
    jmp_buf *out; /* where failures jump to */
    struct starlark_error error;
    struct starlark_host host;

    const struct starlark_program *program;
    value_t *globals;
    uint8_t *active;                 /* indexed by definition: whether it is being called */
    value_t *stack, *stack_limit;    /* variables and arguments of calls */
    struct text *names[FIELD_NAMES]; /* a cache of field names by hash, shared by thousands of similar objects */
};

struct starlark_program {
    struct chunk *chunks; /* also holds this struct */
    const char *file;
    const struct definition *top;
    struct text **global_names;
    uint32_t global_count, definition_count;
};

/* memory.c: the arena, limits and failures. The noreturn functions jump to run->out. */
void *run__allocate(struct starlark *run, size_t bytes);            /* not zeroed */
void *run__block(struct starlark *run, size_t bytes);               /* for growing data; reuses released blocks */
void run__release(struct starlark *run, void *block, size_t bytes); /* `bytes` as passed to run__block() */
void run__tick(struct starlark *run, int64_t steps);
[[noreturn]] void run__limit(struct starlark *run, enum starlark_status status);
[[noreturn]] void run__refuse(struct starlark *run, struct place place, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Inside a built-in, the text is prefixed with its name: "len: …". */
[[noreturn]] void run__fail(struct starlark *run, const char *format, ...) __attribute__((format(printf, 2, 3)));
[[noreturn]] void run__fail_plainly(struct starlark *run, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
void run__chunks_free(struct chunk *chunks);
uint64_t run__now_ms(void);

/* Counts work. A long loop first calls it with its number of iterations. */
static inline void run__spend(struct starlark *run, uint64_t steps)
{
    if ((run->left -= (int64_t)steps) < 0 || steps > INT32_MAX)
        run__tick(run, (int64_t)(steps > INT64_MAX ? INT64_MAX : steps));
}
/* Checks the stack depth. Every recursive function calls it first. */
static inline void run__nest(struct starlark *run)
{
    if ((uintptr_t)__builtin_frame_address(0) < run->stack_end)
        run__limit(run, STARLARK_TOO_DEEP);
}

static inline value_t make_none(void)
{
    return (value_t){.kind = KIND_NONE};
}
static inline value_t make_bool(bool truth)
{
    return (value_t){.kind = KIND_BOOL, .as.number = truth};
}
static inline value_t make_int(int64_t number)
{
    return (value_t){.kind = KIND_INT, .as.number = number};
}
static inline value_t make_float(double number)
{
    return (value_t){.kind = KIND_FLOAT, .as.real = number};
}
static inline value_t make(enum kind kind, const void *at)
{
    return (value_t){.kind = kind, .as.at = (void *)(uintptr_t)at};
}
static inline struct text *as_text(value_t value)
{
    return value.as.at;
}
static inline struct list *as_list(value_t value)
{
    return value.as.at;
}
static inline struct tuple *as_tuple(value_t value)
{
    return value.as.at;
}
static inline struct table *as_table(value_t value)
{
    return value.as.at;
}
static inline struct range *as_range(value_t value)
{
    return value.as.at;
}
static inline struct big *as_big(value_t value)
{
    return value.as.at;
}

/* text.c: strings and bytes. */
struct text *text__new(struct starlark *run, const char *at, size_t len); /* copies the bytes */
struct text *text__part(struct starlark *run, const struct text *of, size_t from, size_t to);
struct text *text__join(struct starlark *run, const struct text *a, const struct text *b);
static inline bool text__equal(const struct text *a, const struct text *b)
{
    return a->len == b->len && (a->at == b->at || memcmp(a->at, b->at, a->len) == 0);
}
int text__compare(const struct text *a, const struct text *b);
uint32_t text__hash(struct text *text);
int64_t text__find(struct starlark *run, const struct text *in, const struct text *what, size_t from, size_t to);
int64_t text__find_last(struct starlark *run, const struct text *in, const struct text *what, size_t from, size_t to);
/* Decodes the character at `at` and its length. An invalid UTF-8 byte is U+FFFD with length 1. */
uint32_t text__character(const char *at, const char *end, size_t *len);
size_t text__encode(uint32_t character, char out[4]);

/* A string under construction. */
struct writer {
    struct starlark *run;
    char *at;
    size_t len, size;
};
void write__bytes(struct writer *writer, const char *at, size_t len);
void write__character(struct writer *writer, uint32_t character);
void write__format(struct writer *writer, const char *format, ...) __attribute__((format(printf, 2, 3)));
void write__quoted(struct writer *writer, const struct text *text, bool bytes);
struct text *write__done(struct writer *writer);

/* integer.c: integers of any size. Every value_t here is of KIND_INT or KIND_BIG. */
value_t integer__add(struct starlark *run, value_t a, value_t b);
value_t integer__subtract(struct starlark *run, value_t a, value_t b);
value_t integer__multiply(struct starlark *run, value_t a, value_t b);
value_t integer__divide(struct starlark *run, value_t a, value_t b, value_t *rest); /* rounds down; b must not be 0 */
value_t integer__bits(struct starlark *run, char operation, value_t a, value_t b);  /* & | ^ */
value_t integer__shift(struct starlark *run, value_t a, int64_t left);              /* a negative count shifts right */
value_t integer__negate(struct starlark *run, value_t a);
int integer__sign(value_t a);
int integer__compare(value_t a, value_t b);
uint32_t integer__hash(value_t a);
double integer__to_float(value_t a);                              /* infinite when too large */
value_t integer__from_float(struct starlark *run, double number); /* truncates; the number must be finite */
value_t integer__from_unsigned(struct starlark *run, uint64_t number);
/* Parses `len` digits. Returns false if one is invalid for the base. */
bool integer__parse(struct starlark *run, const char *at, size_t len, unsigned base, value_t *out);
void integer__write(struct writer *writer, value_t a, unsigned base, bool upper);

/* real.c */
bool real__parse(const char *at, size_t len, double *out); /* false if it is invalid or too large */
void real__write(struct writer *writer, double number);
void real__write_as(struct writer *writer, double number, char conversion); /* e, f or g */
double real__divide_down(double a, double b);
double real__modulo(double a, double b);

/* table.c: dicts and sets. Hashing fails for a value that cannot be a key. */
struct table *table__new(struct starlark *run, size_t expected);
struct entry *table__find(struct starlark *run, const struct table *table, value_t key);
void table__set(struct starlark *run, struct table *table, value_t key, value_t item);
bool table__remove(struct starlark *run, struct table *table, value_t key, value_t *item);
void table__clear(struct starlark *run, struct table *table);
/* Takes its arguments as dict(pairs, name=item) and dict.update() do. */
void table__update_from(struct starlark *run, struct table *table, const struct arguments *arguments);
struct table *table__copy(struct starlark *run, const struct table *table);
void table__update(struct starlark *run, struct table *table, const struct table *with);
/* Returns the next entry from *at and advances *at, or returns NULL at the end. */
struct entry *table__next(const struct table *table, size_t *at);

/* value.c */
const char *value__type(value_t value);
bool value__true(value_t value);
uint32_t value__hash(struct starlark *run, value_t value);
bool value__equal(struct starlark *run, value_t a, value_t b);
int value__compare(struct starlark *run, value_t a, value_t b,
                   const char *operation);               /* <0, 0 or >0; 2 if they are unordered (NaN) */
void value__write(struct writer *writer, value_t value); /* repr() */
struct text *value__string(struct starlark *run, value_t value);
struct text *value__repr(struct starlark *run, value_t value);
void value__freeze(struct starlark *run, value_t value);
static inline bool value__is_integer(value_t value)
{
    return value.kind == KIND_INT || value.kind == KIND_BIG;
}

/* sequence.c */
struct list *list__new(struct starlark *run, size_t size);
void list__append(struct starlark *run, struct list *list, value_t item); /* does not check the guard */
void list__extend(struct starlark *run, struct list *list, value_t with); /* any iterable */
struct tuple *tuple__new(struct starlark *run, size_t len);
value_t tuple__pair(struct starlark *run, value_t a, value_t b);
/* Fails if it cannot be changed now: "cannot append to list during iteration" (what: "append to", type: "list"). */
void guard__check(struct starlark *run, const struct guard *guard, const char *what, const char *type);
int64_t value__length(value_t value); /* -1 if it has no length */
value_t value__index(struct starlark *run, value_t of, value_t index);
void value__set_index(struct starlark *run, value_t of, value_t index, value_t item);
value_t value__slice(struct starlark *run, value_t of, value_t from, value_t to, value_t step);
/* Converts `given`, or `otherwise` if that is None, to a position in a sequence of `len` items. */
int64_t index__limit(struct starlark *run, value_t given, int64_t otherwise, int64_t len, const char *what);

struct iterator {
    value_t over;
    size_t at;
    int64_t number;
};
bool iterator__open(value_t over, struct iterator *iterator); /* false if it is not iterable */
bool iterator__next(struct starlark *run, struct iterator *iterator, value_t *item);
void iterator__close(struct iterator *iterator);

/* operate.c */
enum operation {
    OPERATOR_ADD,
    OPERATOR_SUBTRACT,
    OPERATOR_MULTIPLY,
    OPERATOR_DIVIDE,
    OPERATOR_DIVIDE_DOWN,
    OPERATOR_MODULO,
    OPERATOR_AND,
    OPERATOR_OR,
    OPERATOR_XOR,
    OPERATOR_LEFT,
    OPERATOR_RIGHT,
    OPERATOR_EQUAL,
    OPERATOR_UNEQUAL,
    OPERATOR_LESS,
    OPERATOR_LESS_EQUAL,
    OPERATOR_GREATER,
    OPERATOR_GREATER_EQUAL,
    OPERATOR_IN,
    OPERATOR_NOT_IN
};
value_t value__binary(struct starlark *run, enum operation operation, value_t a, value_t b);
value_t value__assign_binary(struct starlark *run, enum operation operation, value_t a, value_t b); /* a += b */
value_t value__unary(struct starlark *run, char operation, value_t a);
/* format.c */
struct text *text__percent(struct starlark *run, const struct text *format, value_t with);
value_t method__format(struct starlark *run, value_t self, const struct arguments *arguments);

/* call.c */
value_t value__call(struct starlark *run, value_t called, const struct arguments *arguments);
value_t builtin__call(struct starlark *run, const struct builtin *builtin, value_t self,
                      const struct arguments *arguments);
/* Gets a field or method. Returns false if there is none. */
bool value__field(struct starlark *run, value_t of, const struct text *name, value_t *out);
[[noreturn]] void value__no_field(struct starlark *run, value_t of, const struct text *name);

/* arguments.c: checks the arguments of built-ins. */
void arguments__count(struct starlark *run, const struct arguments *arguments, size_t min,
                      size_t max); /* positional ones; named ones are refused */
/* Stores each named argument in `out`, at the index of its name. */
void arguments__options(struct starlark *run, const struct arguments *arguments, const char *const *names, size_t count,
                        value_t *out);
struct text *arguments__string(struct starlark *run, const struct arguments *arguments, size_t index);
int64_t arguments__int(struct starlark *run, const struct arguments *arguments, size_t index, int64_t otherwise);
void arguments__iterable(struct starlark *run, const struct arguments *arguments, size_t index,
                         struct iterator *iterator);
/* Whether it fits 32 bits. Larger counts, indices and shifts are refused. */
static inline bool value__is_small(value_t value)
{
    return value.kind == KIND_INT && value.as.number == (int32_t)value.as.number;
}
int64_t value__int64(struct starlark *run, value_t value, const char *where); /* "WHERE: got …, want int" */

/* A built-in method. Tables of them are sorted by name. */
struct method {
    const char *name;
    builtin_call *call;
};
struct method_table {
    const struct method *methods;
    size_t count;
};
extern const struct method_table string_methods, bytes_methods, list_methods, dict_methods,
    set_methods;                                      /* *_methods.c */
const struct method_table *method__table(value_t of); /* NULL if the type has no methods */
const struct method *method__find(const struct method_table *table, const char *name, size_t len);
extern const struct builtin universe_functions[]; /* universe.c */
extern const size_t universe_function_count;
/* conversion_functions.c */
builtin_call universe__abs, universe__bool, universe__bytes, universe__chr, universe__float, universe__hash,
    universe__int, universe__ord, universe__repr, universe__str, universe__type;
/* iterable_functions.c */
builtin_call universe__all, universe__any, universe__dict, universe__enumerate, universe__len, universe__list,
    universe__max, universe__min, universe__range, universe__reversed, universe__set, universe__sorted, universe__tuple,
    universe__zip;

#endif
