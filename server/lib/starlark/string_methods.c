/* Methods of strings and bytes. Letters outside ASCII have no case here, so upper() and the like leave them unchanged.
 */
#include "core.h"

#define COUNT(array) (sizeof(array) / sizeof((array)[0]))

static bool is_upper(char c)
{
    return c >= 'A' && c <= 'Z';
}

static bool is_lower(char c)
{
    return c >= 'a' && c <= 'z';
}

static bool is_letter(char c)
{
    return is_upper(c) || is_lower(c) || (unsigned char)c >= 0x80;
}

/* The Unicode blocks that count as non-letters: punctuation, currencies, arrows, mathematics, pictographs and private
 * use. */
static bool is_symbol(uint32_t c)
{
    return (c >= 0x80 && c < 0xc0 && c != 0xaa && c != 0xb5 && c != 0xba) || c == 0xd7 || c == 0xf7 ||
           (c >= 0x2000 && c < 0x2c00) || (c >= 0x3000 && c < 0x3005) || (c >= 0x3007 && c < 0x3031) ||
           (c >= 0xe000 && c < 0xf900) || (c >= 0xfe00 && c < 0xfe70) || (c >= 0xfff0 && c < 0x10000) ||
           (c >= 0x1f000 && c < 0x20000) || c >= 0xe0000;
}

static bool is_digit(char c)
{
    return c >= '0' && c <= '9';
}

static bool is_space(char c)
{
    return c == ' ' || (c >= '\t' && c <= '\r');
}

static value_t substring(struct starlark *run, const struct text *text, size_t from, size_t to)
{
    return make(KIND_STRING, text__part(run, text, from, to));
}

static value_t make_view(struct starlark *run, value_t self, const struct arguments *arguments, enum view_type type)
{
    arguments__count(run, arguments, 0, 0);
    struct view *view = run__allocate(run, sizeof(*view));
    *view = (struct view){.type = type, .text = as_text(self)};
    return make(KIND_VIEW, view);
}

static value_t string_elems(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return make_view(run, self, arguments, VIEW_ELEMS);
}

static value_t string_elem_ords(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return make_view(run, self, arguments, VIEW_ELEM_ORDS);
}

static value_t string_codepoints(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return make_view(run, self, arguments, VIEW_CODEPOINTS);
}

static value_t string_codepoint_ords(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return make_view(run, self, arguments, VIEW_CODEPOINT_ORDS);
}

static value_t bytes_elems(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return make_view(run, self, arguments, VIEW_BYTES);
}

/* Case. */

enum shape { SHAPE_LOWER, SHAPE_UPPER, SHAPE_TITLE, SHAPE_CAPITAL };

static value_t change_case(struct starlark *run, value_t self, const struct arguments *arguments, enum shape shape)
{
    arguments__count(run, arguments, 0, 0);
    const struct text *text = as_text(self);
    char *made = run__allocate(run, text->len);
    bool in_word = false;
    run__spend(run, text->len / 16);
    for (size_t i = 0; i < text->len; i++) {
        char c = text->at[i];
        bool upper = shape == SHAPE_UPPER || (shape == SHAPE_TITLE && !in_word) || (shape == SHAPE_CAPITAL && i == 0);
        in_word = is_letter(c);
        made[i] = upper && is_lower(c) ? (char)(c - 32) : !upper && is_upper(c) ? (char)(c + 32) : c;
    }
    const struct text whole = {.at = made, .len = text->len};
    return substring(run, &whole, 0, whole.len);
}

static value_t string_lower(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return change_case(run, self, arguments, SHAPE_LOWER);
}

static value_t string_upper(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return change_case(run, self, arguments, SHAPE_UPPER);
}

static value_t string_title(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return change_case(run, self, arguments, SHAPE_TITLE);
}

static value_t string_capitalize(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return change_case(run, self, arguments, SHAPE_CAPITAL);
}

/* Character classes. */

enum letters { ONLY_LETTERS = 1, ONLY_DIGITS = 2, ONLY_SPACES = 4 };

static value_t has_only(struct starlark *run, value_t self, const struct arguments *arguments, unsigned allowed)
{
    arguments__count(run, arguments, 0, 0);
    const struct text *text = as_text(self);
    run__spend(run, text->len / 16);
    for (size_t i = 0, len; i < text->len; i += len) {
        char c = text->at[i];
        uint32_t character = text__character(text->at + i, text->at + text->len, &len);
        if (!((allowed & ONLY_LETTERS) && is_letter(c) && !is_symbol(character)) &&
            !((allowed & ONLY_DIGITS) && is_digit(c)) && !((allowed & ONLY_SPACES) && is_space(c))) {
            return make_bool(false);
        }
    }
    return make_bool(text->len > 0);
}

static value_t string_isalnum(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return has_only(run, self, arguments, ONLY_LETTERS | ONLY_DIGITS);
}

static value_t string_isalpha(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return has_only(run, self, arguments, ONLY_LETTERS);
}

static value_t string_isdigit(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return has_only(run, self, arguments, ONLY_DIGITS);
}

static value_t string_isspace(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return has_only(run, self, arguments, ONLY_SPACES);
}

/* Whether there is at least one cased letter, and all of them have this case. */
static value_t has_case(struct starlark *run, value_t self, const struct arguments *arguments, bool upper)
{
    bool found = false;
    arguments__count(run, arguments, 0, 0);
    const struct text *text = as_text(self);
    run__spend(run, text->len / 16);
    for (size_t i = 0; i < text->len; i++) {
        if (upper ? is_lower(text->at[i]) : is_upper(text->at[i])) {
            return make_bool(false);
        }
        found |= upper ? is_upper(text->at[i]) : is_lower(text->at[i]);
    }
    return make_bool(found);
}

static value_t string_islower(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return has_case(run, self, arguments, false);
}

static value_t string_isupper(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return has_case(run, self, arguments, true);
}

static value_t string_istitle(struct starlark *run, value_t self, const struct arguments *arguments)
{
    bool found = false, in_word = false;
    arguments__count(run, arguments, 0, 0);
    const struct text *text = as_text(self);
    run__spend(run, text->len / 16);
    for (size_t i = 0; i < text->len; i++) {
        char c = text->at[i];
        if (in_word ? is_upper(c) : is_lower(c)) {
            return make_bool(false);
        }
        in_word = is_upper(c) || is_lower(c);
        found |= in_word;
    }
    return make_bool(found);
}

/* Searching. */

/* Converts the arguments (…, start, end) to positions in the string. */
static void read_limits(struct starlark *run, const struct text *text, const struct arguments *arguments, size_t *from,
                        size_t *to)
{
    int64_t len = (int64_t)text->len;
    const value_t none = make_none();
    *from = (size_t)index__limit(run, arguments->count > 1 ? arguments->values[1] : none, 0, len, "start index");
    *to = (size_t)index__limit(run, arguments->count > 2 ? arguments->values[2] : none, len, len, "end index");
}

static int64_t find_substring(struct starlark *run, value_t self, const struct arguments *arguments, bool last)
{
    size_t from, to;
    arguments__count(run, arguments, 1, 3);
    const struct text *what = arguments__string(run, arguments, 0);
    read_limits(run, as_text(self), arguments, &from, &to);
    return (last ? text__find_last : text__find)(run, as_text(self), what, from, to);
}

static value_t string_find(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return make_int(find_substring(run, self, arguments, false));
}

static value_t string_rfind(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return make_int(find_substring(run, self, arguments, true));
}

static value_t must_find(struct starlark *run, int64_t at)
{
    if (at < 0) {
        run__fail(run, "substring not found");
    }
    return make_int(at);
}

static value_t string_index(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return must_find(run, find_substring(run, self, arguments, false));
}

static value_t string_rindex(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return must_find(run, find_substring(run, self, arguments, true));
}

static size_t character_count(const struct text *text, size_t from, size_t to)
{
    size_t count = 0, len;
    for (; from < to; from += len, count++) {
        text__character(text->at + from, text->at + to, &len);
    }
    return count;
}

static value_t string_count(struct starlark *run, value_t self, const struct arguments *arguments)
{
    size_t from, to, count = 0;
    int64_t at;
    arguments__count(run, arguments, 1, 3);
    const struct text *text = as_text(self), *what = arguments__string(run, arguments, 0);
    read_limits(run, text, arguments, &from, &to);
    run__spend(run, text->len / 16);
    if (what->len == 0) {
        return make_int(from <= to ? (int64_t)character_count(text, from, to) + 1 : 0);
    }
    for (; (at = text__find(run, text, what, from, to)) >= 0; count++) {
        from = (size_t)at + what->len;
    }
    return make_int((int64_t)count);
}

static bool is_at_end(const struct text *text, size_t from, size_t to, const struct text *what, bool suffix)
{
    return from <= to && what->len <= to - from &&
           memcmp(text->at + (suffix ? to - what->len : from), what->at, what->len) == 0;
}

static value_t begins_or_ends(struct starlark *run, value_t self, const struct arguments *arguments, bool suffix)
{
    size_t from, to;
    arguments__count(run, arguments, 1, 3);
    value_t what = arguments->values[0];
    read_limits(run, as_text(self), arguments, &from, &to);
    if (what.kind == KIND_STRING) {
        return make_bool(is_at_end(as_text(self), from, to, as_text(what), suffix));
    }
    if (what.kind != KIND_TUPLE) {
        run__fail(run, "got %s, want string or tuple of string", value__type(what));
    }
    bool found = false;
    for (size_t i = 0; i < as_tuple(what)->len; i++) {
        value_t item = as_tuple(what)->items[i];
        if (item.kind != KIND_STRING) {
            run__fail(run, "want string, got %s, for element %zu", value__type(item), i);
        }
        run__spend(run, 1);
        found |= is_at_end(as_text(self), from, to, as_text(item), suffix);
    }
    return make_bool(found);
}

static value_t string_startswith(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return begins_or_ends(run, self, arguments, false);
}

static value_t string_endswith(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return begins_or_ends(run, self, arguments, true);
}

/* Stripping and splitting. */

static value_t string_removeprefix(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 1, 1);
    const struct text *text = as_text(self), *what = arguments__string(run, arguments, 0);
    return is_at_end(text, 0, text->len, what, false) ? substring(run, text, what->len, text->len) : self;
}

static value_t string_removesuffix(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 1, 1);
    const struct text *text = as_text(self), *what = arguments__string(run, arguments, 0);
    return is_at_end(text, 0, text->len, what, true) ? substring(run, text, 0, text->len - what->len) : self;
}

/* Whether the character at `at` is in `set`, or is white space if there is no set. */
static bool is_one_of(const struct text *set, const char *at, size_t len)
{
    if (set == NULL) {
        return len == 1 && is_space(*at);
    }
    for (size_t i = 0, size; i < set->len; i += size) {
        text__character(set->at + i, set->at + set->len, &size);
        if (size == len && memcmp(set->at + i, at, len) == 0) {
            return true;
        }
    }
    return false;
}

/* Returns the start of the character that ends just before `to`. */
static size_t character_start(const struct text *text, size_t from, size_t to)
{
    for (size_t len = 2; len <= 4 && len <= to - from; len++) {
        size_t size;
        text__character(text->at + to - len, text->at + to, &size);
        if (size == len) {
            return to - len;
        }
    }
    return to - 1;
}

static value_t strip(struct starlark *run, value_t self, const struct arguments *arguments, bool left, bool right)
{
    arguments__count(run, arguments, 0, 1);
    const struct text *text = as_text(self), *set = NULL;
    if (arguments->count > 0 && arguments->values[0].kind != KIND_NONE) {
        set = arguments__string(run, arguments, 0);
        set = set->len > 0 ? set : NULL;
    }
    size_t from = 0, to = text->len, len;
    const uint64_t cost = 1 + (set != NULL ? set->len / 8 : 0);
    while (left && from < to) {
        text__character(text->at + from, text->at + to, &len);
        if (!is_one_of(set, text->at + from, len)) {
            break;
        }
        run__spend(run, cost);
        from += len;
    }
    while (right && from < to) {
        size_t start = character_start(text, from, to);
        if (!is_one_of(set, text->at + start, to - start)) {
            break;
        }
        run__spend(run, cost);
        to = start;
    }
    return substring(run, text, from, to);
}

static value_t string_strip(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return strip(run, self, arguments, true, true);
}

static value_t string_lstrip(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return strip(run, self, arguments, true, false);
}

static value_t string_rstrip(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return strip(run, self, arguments, false, true);
}

static value_t partition(struct starlark *run, value_t self, const struct arguments *arguments, bool last)
{
    arguments__count(run, arguments, 1, 1);
    const struct text *text = as_text(self), *what = arguments__string(run, arguments, 0);
    if (what->len == 0) {
        run__fail(run, "empty separator");
    }
    int64_t found = (last ? text__find_last : text__find)(run, text, what, 0, text->len);
    size_t at = found >= 0 ? (size_t)found : last ? 0 : text->len, end = found >= 0 ? at + what->len : at;
    struct tuple *tuple = tuple__new(run, 3);
    tuple->items[0] = substring(run, text, 0, at);
    tuple->items[1] = substring(run, text, at, end);
    tuple->items[2] = substring(run, text, end, text->len);
    return make(KIND_TUPLE, tuple);
}

static value_t string_partition(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return partition(run, self, arguments, false);
}

static value_t string_rpartition(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return partition(run, self, arguments, true);
}

static void reverse(struct list *list)
{
    for (size_t i = 0; i < list->len / 2; i++) {
        value_t item = list->items[i];
        list->items[i] = list->items[list->len - 1 - i];
        list->items[list->len - 1 - i] = item;
    }
}

/* Splits at white space, at most `max` times. From the right, the list is built in reverse. */
static void split_words(struct starlark *run, const struct text *text, int64_t max, bool right, struct list *list)
{
    size_t from = 0, to = text->len;
    for (;;) {
        while (from < to && is_space(text->at[right ? to - 1 : from])) {
            right ? to-- : from++;
        }
        if (from == to) {
            return;
        }
        size_t start = from, end = to;
        if (max-- == 0) {
            list__append(run, list, substring(run, text, start, end));
            return;
        }
        while (from < to && !is_space(text->at[right ? to - 1 : from])) {
            right ? to-- : from++;
        }
        list__append(run, list, right ? substring(run, text, to, end) : substring(run, text, start, from));
        run__spend(run, 1);
    }
}

static void split_at(struct starlark *run, const struct text *text, const struct text *separator, int64_t max,
                     bool right, struct list *list)
{
    size_t from = 0, to = text->len;
    int64_t at;
    for (; max != 0; max--) {
        at = (right ? text__find_last : text__find)(run, text, separator, from, to);
        if (at < 0) {
            break;
        }
        run__spend(run, 1);
        if (right) {
            list__append(run, list, substring(run, text, (size_t)at + separator->len, to));
            to = (size_t)at;
        } else {
            list__append(run, list, substring(run, text, from, (size_t)at));
            from = (size_t)at + separator->len;
        }
    }
    list__append(run, list, substring(run, text, from, to));
}

static value_t split(struct starlark *run, value_t self, const struct arguments *arguments, bool right)
{
    arguments__count(run, arguments, 0, 2);
    int64_t max = arguments__int(run, arguments, 1, -1);
    value_t separator = arguments->count > 0 ? arguments->values[0] : make_none();
    struct list *list = list__new(run, 0);
    if (max < 0) {
        max = -1;
    }
    if (separator.kind == KIND_NONE) {
        split_words(run, as_text(self), max, right, list);
    } else {
        if (separator.kind != KIND_STRING) {
            run__fail(run, "got %s for separator, want string", value__type(separator));
        }
        if (as_text(separator)->len == 0) {
            run__fail(run, "empty separator");
        }
        split_at(run, as_text(self), as_text(separator), max, right, list);
    }
    if (right) {
        reverse(list);
    }
    return make(KIND_LIST, list);
}

static value_t string_split(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return split(run, self, arguments, false);
}

static value_t string_rsplit(struct starlark *run, value_t self, const struct arguments *arguments)
{
    return split(run, self, arguments, true);
}

static value_t string_splitlines(struct starlark *run, value_t self, const struct arguments *arguments)
{
    const struct text *text = as_text(self);
    arguments__count(run, arguments, 0, 1);
    if (arguments->count > 0 && arguments->values[0].kind != KIND_BOOL) {
        run__fail(run, "for parameter 1: got %s, want bool", value__type(arguments->values[0]));
    }
    bool keep = arguments->count > 0 && arguments->values[0].as.number != 0;
    struct list *list = list__new(run, 0);
    for (size_t from = 0; from < text->len;) {
        const char *end = memchr(text->at + from, '\n', text->len - from);
        size_t to = end != NULL ? (size_t)(end - text->at) : text->len;
        list__append(run, list, substring(run, text, from, keep && end != NULL ? to + 1 : to));
        run__spend(run, 1);
        from = to + 1;
    }
    return make(KIND_LIST, list);
}

/* Joining and replacing. */

static value_t string_join(struct starlark *run, value_t self, const struct arguments *arguments)
{
    struct iterator iterator;
    struct writer writer = {.run = run};
    value_t item;
    arguments__count(run, arguments, 1, 1);
    arguments__iterable(run, arguments, 0, &iterator);
    for (bool first = true; iterator__next(run, &iterator, &item); first = false) {
        if (item.kind != KIND_STRING) {
            run__fail(run, "in %s, want string, got %s", value__type(arguments->values[0]), value__type(item));
        }
        if (!first) {
            write__bytes(&writer, as_text(self)->at, as_text(self)->len);
        }
        write__bytes(&writer, as_text(item)->at, as_text(item)->len);
    }
    iterator__close(&iterator);
    return make(KIND_STRING, write__done(&writer));
}

static value_t string_replace(struct starlark *run, value_t self, const struct arguments *arguments)
{
    arguments__count(run, arguments, 2, 3);
    const struct text *text = as_text(self), *old = arguments__string(run, arguments, 0);
    const struct text *new = arguments__string(run, arguments, 1);
    int64_t max = arguments__int(run, arguments, 2, -1);
    struct writer writer = {.run = run};
    size_t from = 0, copied = 0;
    for (; max != 0; max--) {
        int64_t at = text__find(run, text, old, from, text->len);
        if (at < 0) {
            break;
        }
        write__bytes(&writer, text->at + copied, (size_t)at - copied);
        write__bytes(&writer, new->at, new->len);
        copied = (size_t)at + old->len;
        from = copied;
        if (old->len == 0) {
            /* The empty string matches before each character and after the last. */
            size_t len;
            if (from == text->len) {
                break;
            }
            text__character(text->at + from, text->at + text->len, &len);
            from += len;
        }
    }
    write__bytes(&writer, text->at + copied, text->len - copied);
    return make(KIND_STRING, write__done(&writer));
}

static const struct method string_table[] = {
    {"capitalize", string_capitalize},
    {"codepoint_ords", string_codepoint_ords},
    {"codepoints", string_codepoints},
    {"count", string_count},
    {"elem_ords", string_elem_ords},
    {"elems", string_elems},
    {"endswith", string_endswith},
    {"find", string_find},
    {"format", method__format},
    {"index", string_index},
    {"isalnum", string_isalnum},
    {"isalpha", string_isalpha},
    {"isdigit", string_isdigit},
    {"islower", string_islower},
    {"isspace", string_isspace},
    {"istitle", string_istitle},
    {"isupper", string_isupper},
    {"join", string_join},
    {"lower", string_lower},
    {"lstrip", string_lstrip},
    {"partition", string_partition},
    {"removeprefix", string_removeprefix},
    {"removesuffix", string_removesuffix},
    {"replace", string_replace},
    {"rfind", string_rfind},
    {"rindex", string_rindex},
    {"rpartition", string_rpartition},
    {"rsplit", string_rsplit},
    {"rstrip", string_rstrip},
    {"split", string_split},
    {"splitlines", string_splitlines},
    {"startswith", string_startswith},
    {"strip", string_strip},
    {"title", string_title},
    {"upper", string_upper},
};
const struct method_table string_methods = {string_table, COUNT(string_table)};

static const struct method bytes_table[] = {{"elems", bytes_elems}};
const struct method_table bytes_methods = {bytes_table, COUNT(bytes_table)};
