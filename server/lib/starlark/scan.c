/* Splits the source into tokens. Indentation produces tokens too, except within brackets. */
#include "tree.h"
#include <stdcountof.h>
#include <stdio.h>

enum { TAB_WIDTH = 8 };

/* A text without any line feed uses carriage returns as line ends. Elsewhere a lone one may be part of a string. */
static const char *convert_line_ends(struct starlark *run, const char *text, size_t len)
{
    if (len == 0 || memchr(text, '\n', len) != NULL || memchr(text, '\r', len) == NULL) {
        return text;
    }
    char *converted = run__allocate(run, len);
    for (size_t i = 0; i < len; i++) {
        converted[i] = text[i] == '\r' ? '\n' : text[i];
    }
    return converted;
}

void scan__begin(struct scanner *scanner, struct starlark *run, const char *text, size_t len)
{
    static const char byte_order_mark[] = "\xef\xbb\xbf";
    const size_t mark_len = sizeof(byte_order_mark) - 1;
    if (len >= mark_len && memcmp(text, byte_order_mark, mark_len) == 0) {
        text += mark_len;
        len -= mark_len;
    }
    text = convert_line_ends(run, text, len);
    *scanner = (struct scanner){.run = run, .at = text, .end = text + len, .place = {1, 1}, .line_start = true};
    scan__next(scanner);
}

static char peek(const struct scanner *scanner, size_t ahead)
{
    return (size_t)(scanner->end - scanner->at) > ahead ? scanner->at[ahead] : '\0';
}

/* Advances by one byte. Columns count characters, so continuation bytes do not count. */
static void advance(struct scanner *scanner)
{
    char byte = *scanner->at++;
    if (byte == '\n') {
        scanner->place.line++;
        scanner->place.column = 1;
    } else if (((unsigned char)byte & 0xc0) != 0x80) {
        scanner->place.column++;
    }
}

static void advance_by(struct scanner *scanner, size_t count)
{
    while (count-- > 0) {
        advance(scanner);
    }
}

static bool is_digit(char c)
{
    return c >= '0' && c <= '9';
}

static bool is_name_start(char c)
{
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c == '_' || (unsigned char)c >= 0x80;
}

static bool is_hex(char c)
{
    return is_digit(c) || ((c | 0x20) >= 'a' && (c | 0x20) <= 'f');
}

/* The end of a line, as "\n" or "\r\n". */
static bool at_line_end(const struct scanner *scanner)
{
    return peek(scanner, 0) == '\n' || (peek(scanner, 0) == '\r' && peek(scanner, 1) == '\n');
}

static void skip_comment(struct scanner *scanner)
{
    while (scanner->at < scanner->end && *scanner->at != '\n') {
        advance(scanner);
    }
}

static void indent_push(struct scanner *scanner, uint32_t width)
{
    if (scanner->indent_count == scanner->indent_size) {
        size_t size = scanner->indent_size == 0 ? 16 : scanner->indent_size * 2;
        uint32_t *indents = run__allocate(scanner->run, size * sizeof(uint32_t));
        if (scanner->indent_count > 0) {
            memcpy(indents, scanner->indents, scanner->indent_count * sizeof(uint32_t));
        }
        scanner->indents = indents;
        scanner->indent_size = size;
    }
    scanner->indents[scanner->indent_count++] = width;
}

/* At the start of a line, skips empty lines and measures the indentation. Returns true if it produced a token. */
static bool scan_indentation(struct scanner *scanner)
{
    uint32_t width;
    for (;;) {
        for (width = 0; peek(scanner, 0) == ' ' || peek(scanner, 0) == '\t'; advance(scanner)) {
            width += peek(scanner, 0) == ' ' ? 1 : TAB_WIDTH - width % TAB_WIDTH;
        }
        if (peek(scanner, 0) == '#') {
            skip_comment(scanner);
        }
        if (!at_line_end(scanner)) {
            break;
        }
        advance_by(scanner, peek(scanner, 0) == '\r' ? 2 : 1);
    }
    scanner->line_start = false;
    if (scanner->at == scanner->end) {
        width = 0;
    }
    uint32_t present = scanner->indent_count > 0 ? scanner->indents[scanner->indent_count - 1] : 0;
    if (width > present) {
        indent_push(scanner, width);
        scanner->token.type = TOKEN_INDENT;
        scanner->token.start = scanner->token.end = scanner->place;
        return true;
    }
    while (width < present) {
        scanner->indent_count--;
        scanner->outdents++;
        present = scanner->indent_count > 0 ? scanner->indents[scanner->indent_count - 1] : 0;
        if (width > present) {
            run__refuse(scanner->run, scanner->place, "unindent does not match any outer indentation level");
        }
    }
    return false;
}

/* Text that was pasted from a web page or a word processor contains characters that look like valid ones. */
static void refuse_lookalike(struct scanner *scanner)
{
    static const struct {
        const char *bytes, *name;
    } lookalikes[] = {
        {"\u00a0", "U+00A0 (no-break space)"},
        {"\u200b", "U+200B (zero width space)"},
        {"\ufeff", "U+FEFF (byte order mark)"},
        {"\u2018", "U+2018 (typographic quotation mark)"},
        {"\u2019", "U+2019 (typographic quotation mark)"},
        {"\u201c", "U+201C (typographic quotation mark)"},
        {"\u201d", "U+201D (typographic quotation mark)"},
    };
    for (size_t i = 0; i < countof(lookalikes); i++) {
        const size_t len = strlen(lookalikes[i].bytes);
        if ((size_t)(scanner->end - scanner->at) >= len && memcmp(scanner->at, lookalikes[i].bytes, len) == 0) {
            run__refuse(scanner->run, scanner->place, "unexpected input character %s", lookalikes[i].name);
        }
    }
}

static void scan_name(struct scanner *scanner)
{
    static const char *const keywords[] = {"and", "break",  "continue", "def", "elif", "else", "for",    "if",
                                           "in",  "lambda", "load",     "not", "or",   "pass", "return", "while"};
    static const char *const reserved[] = {"as",      "async", "await",  "class",  "del", "except",
                                           "finally", "from",  "global", "import", "is",  "nonlocal",
                                           "raise",   "try",   "with",   "yield"};
    struct token *token = &scanner->token;
    const char *from = scanner->at;
    while (is_name_start(peek(scanner, 0)) || is_digit(peek(scanner, 0))) {
        if ((unsigned char)*scanner->at >= 0x80) {
            refuse_lookalike(scanner);
        }
        advance(scanner);
    }
    size_t len = (size_t)(scanner->at - from);
    token->type = TOKEN_NAME;
    for (size_t i = 0; i < countof(keywords); i++) {
        if (strlen(keywords[i]) == len && memcmp(keywords[i], from, len) == 0) {
            token->type = TOKEN_SYMBOL;
            memcpy(token->symbol, keywords[i], len + 1);
            return;
        }
    }
    for (size_t i = 0; i < countof(reserved); i++) {
        if (strlen(reserved[i]) == len && memcmp(reserved[i], from, len) == 0) {
            token->type = TOKEN_RESERVED;
        }
    }
    token->name = text__new(scanner->run, from, len);
    text__hash(token->name);
}

/* Scans 0x…, 0o… or 0b…, with `scanner->at` after the letter. */
static void scan_based(struct scanner *scanner, unsigned base, const char *name)
{
    struct token *token = &scanner->token;
    const char *from = scanner->at;
    while (base == 16 ? is_hex(peek(scanner, 0)) : peek(scanner, 0) >= '0' && peek(scanner, 0) < (char)('0' + base)) {
        advance(scanner);
    }
    if (!integer__parse(scanner->run, from, (size_t)(scanner->at - from), base, &token->value)) {
        run__refuse(scanner->run, base == 16 ? token->start : scanner->place, "invalid %s literal", name);
    }
}

static void scan_number(struct scanner *scanner)
{
    struct token *token = &scanner->token;
    const char *from = scanner->at;
    token->type = TOKEN_INT;
    char letter = (char)(peek(scanner, 1) | 0x20);
    if (*from == '0' && (letter == 'x' || letter == 'o' || letter == 'b')) {
        advance_by(scanner, 2);
        scan_based(scanner,
                   letter == 'x'   ? 16
                   : letter == 'o' ? 8
                                   : 2,
                   letter == 'x'   ? "hex"
                   : letter == 'o' ? "octal"
                                   : "binary");
        return;
    }
    while (is_digit(peek(scanner, 0))) {
        advance(scanner);
    }
    if (peek(scanner, 0) == '.') {
        token->type = TOKEN_FLOAT;
        do {
            advance(scanner);
        } while (is_digit(peek(scanner, 0)));
    }
    if ((peek(scanner, 0) | 0x20) == 'e') {
        token->type = TOKEN_FLOAT;
        advance(scanner);
        if (peek(scanner, 0) == '+' || peek(scanner, 0) == '-') {
            advance(scanner);
        }
        if (!is_digit(peek(scanner, 0))) {
            run__refuse(scanner->run, scanner->place, "invalid float literal");
        }
        while (is_digit(peek(scanner, 0))) {
            advance(scanner);
        }
    }
    size_t len = (size_t)(scanner->at - from);
    if (token->type == TOKEN_FLOAT) {
        double number;
        if (!real__parse(from, len, &number)) {
            run__refuse(scanner->run, scanner->place, "invalid float literal");
        }
        token->value = make_float(number);
        return;
    }
    size_t zeros = 0;
    while (zeros < len && from[zeros] == '0') {
        zeros++;
    }
    if (zeros > 0 && zeros < len) {
        for (size_t i = 0; i < len; i++) {
            if (from[i] > '7') {
                run__refuse(scanner->run, token->start, "invalid int literal");
            }
        }
        run__refuse(scanner->run, scanner->place, "obsolete form of octal literal; use 0o%.*s",
                    (int)(len - 1 > 40 ? 40 : len - 1), from + 1);
    }
    integer__parse(scanner->run, from, len, 10, &token->value);
}

/* Scans a numeric escape (\x41, \101, \u00e9, \U0001F600) at the backslash `at`, and returns its length. */
static size_t scan_coded(struct scanner *scanner, struct writer *out, const char *at, const char *end, bool bytes)
{
    struct starlark *run = scanner->run;
    struct place place = scanner->token.start;
    char letter = at[1];
    size_t want = letter == 'x' ? 2 : letter == 'u' ? 4 : letter == 'U' ? 8 : 3, len = 0;
    const char *digits = at + (want == 3 ? 1 : 2);
    uint32_t code = 0;
    while (len < want && digits + len < end &&
           (want == 3 ? digits[len] >= '0' && digits[len] <= '7' : is_hex(digits[len]))) {
        char c = digits[len++];
        code = code * (want == 3 ? 8 : 16) + (uint32_t)(is_digit(c) ? c - '0' : (c | 0x20) - 'a' + 10);
    }
    int shown = (int)(digits + len - at);
    if (want != 3 && len < want) {
        run__refuse(run, place, "truncated escape sequence %.*s", shown, at);
    }
    if (want == 4 || want == 8) {
        if (code > 0x10ffff) {
            run__refuse(run, place, "code point out of range: %.*s (max \\U0010ffff)", shown, at);
        }
        if (code >= 0xd800 && code < 0xe000) {
            run__refuse(run, place, "invalid Unicode code point U+%04X", code);
        }
        write__character(out, code);
        return (size_t)shown;
    }
    if (bytes && code > 255) {
        run__refuse(run, place, "invalid escape sequence %.*s", shown, at);
    }
    if (!bytes && code > 127) {
        run__refuse(run, place, "non-ASCII %s escape %.*s (use \\u%04X for the UTF-8 encoding of U+%04X)",
                    want == 2 ? "hex" : "octal", shown, at, code, code);
    }
    char byte = (char)code;
    write__bytes(out, &byte, 1);
    return (size_t)shown;
}

/* Decodes the text between the quotation marks. */
static struct text *unquote(struct scanner *scanner, const char *at, const char *end, bool raw, bool bytes)
{
    static const char letters[] = "abtnvfr"; /* for the codes from 7 */
    struct writer out = {.run = scanner->run};
    while (at < end) {
        const char *from = at;
        while (at < end && *at != '\r' && (*at != '\\' || raw)) {
            at++;
        }
        write__bytes(&out, from, (size_t)(at - from));
        if (at == end) {
            break;
        }
        if (*at == '\r') {
            /* Line ends become "\n", whatever the source uses. */
            write__bytes(&out, at + 1 < end && at[1] == '\n' ? "" : "\r", at + 1 < end && at[1] == '\n' ? 0 : 1);
            at++;
            continue;
        }
        char letter = at[1]; /* it exists, because a final backslash would have escaped the quotation mark */
        const char *known = letter != '\0' ? strchr(letters, letter) : NULL;
        if (known != NULL) {
            char byte = (char)(7 + (known - letters));
            write__bytes(&out, &byte, 1);
            at += 2;
        } else if (letter == '\\' || letter == '\'' || letter == '"') {
            write__bytes(&out, &letter, 1);
            at += 2;
        } else if (letter == '\n') {
            at += 2;
        } else if (letter == '\r' && at + 2 < end && at[2] == '\n') {
            at += 3;
        } else if (letter == 'x' || letter == 'u' || letter == 'U' || (letter >= '0' && letter <= '7')) {
            at += scan_coded(scanner, &out, at, end, bytes);
        } else {
            size_t len;
            text__character(at + 1, end, &len);
            run__refuse(scanner->run, scanner->token.start, "invalid escape sequence \\%.*s", (int)len, at + 1);
        }
    }
    struct text *text = write__done(&out);
    text__hash(text);
    return text;
}

/* `prefix` is the number of prefix letters (r and b). */
static void scan_string(struct scanner *scanner, size_t prefix)
{
    struct token *token = &scanner->token;
    bool raw = false, bytes = false;
    for (; prefix > 0; prefix--) {
        raw |= (*scanner->at | 0x20) == 'r';
        bytes |= *scanner->at == 'b';
        advance(scanner);
    }
    token->start = scanner->place; /* errors point at the quotation mark */
    char quote = *scanner->at;
    bool triple = peek(scanner, 1) == quote && peek(scanner, 2) == quote;
    advance_by(scanner, triple ? 3 : 1);
    const char *from = scanner->at;
    for (;;) {
        if (scanner->at == scanner->end) {
            run__refuse(scanner->run, token->start, "unexpected EOF in string");
        }
        char c = *scanner->at;
        if (c == quote && (!triple || (peek(scanner, 1) == quote && peek(scanner, 2) == quote))) {
            break;
        }
        if (c == '\n' && !triple) {
            run__refuse(scanner->run, token->start, "unexpected newline in string");
        }
        advance(scanner);
        if (c == '\\' && scanner->at < scanner->end) {
            advance(scanner);
        }
    }
    token->type = bytes ? TOKEN_BYTES : TOKEN_STRING;
    token->value = make(bytes ? KIND_BYTES : KIND_STRING, unquote(scanner, from, scanner->at, raw, bytes));
    advance_by(scanner, triple ? 3 : 1);
}

static void scan_symbol(struct scanner *scanner)
{
    static const char *const symbols[] = {"<<=", ">>=", "//=", "**", "==", "!=", "<=", ">=", "<<", ">>",
                                          "//",  "+=",  "-=",  "*=", "/=", "%=", "&=", "|=", "^="};
    struct token *token = &scanner->token;
    size_t len = 0;
    for (size_t i = 0; i < countof(symbols) && len == 0; i++) {
        size_t size = strlen(symbols[i]);
        if ((size_t)(scanner->end - scanner->at) >= size && memcmp(scanner->at, symbols[i], size) == 0) {
            len = size;
        }
    }
    char c = *scanner->at;
    if (len == 0) {
        if (c == '\0' || strchr("+-*/%&|^~<>=.,;:()[]{}", c) == NULL) {
            size_t size;
            text__character(scanner->at, scanner->end, &size);
            run__refuse(scanner->run, scanner->place, "unexpected input character '%.*s'", (int)size, scanner->at);
        }
        len = 1;
    }
    if (c == '(' || c == '[' || c == '{') {
        scanner->brackets++;
    } else if (c == ')' || c == ']' || c == '}') {
        if (scanner->brackets == 0) {
            run__refuse(scanner->run, scanner->place, "unexpected '%c'", c);
        }
        scanner->brackets--;
    }
    token->type = TOKEN_SYMBOL;
    memcpy(token->symbol, scanner->at, len);
    token->symbol[len] = '\0';
    advance_by(scanner, len);
}

/* Skips spaces, comments and insignificant line ends. */
static void skip_blanks(struct scanner *scanner)
{
    while (scanner->at < scanner->end) {
        char c = *scanner->at;
        if (c == ' ' || c == '\t' || (c == '\r' && at_line_end(scanner)) || (c == '\n' && scanner->brackets > 0)) {
            advance(scanner);
        } else if (c == '#') {
            skip_comment(scanner);
        } else if (c == '\\') {
            struct place place = scanner->place;
            advance(scanner);
            if (!at_line_end(scanner)) {
                run__refuse(scanner->run, (struct place){place.line, place.column + 1}, "stray backslash in program");
            }
            advance_by(scanner, *scanner->at == '\r' ? 2 : 1);
        } else {
            return;
        }
    }
}

static size_t string_prefix(const struct scanner *scanner)
{
    char first = peek(scanner, 0), second = peek(scanner, 1), third = peek(scanner, 2);
    if (first == '"' || first == '\'') {
        return 1;
    }
    if ((first == 'r' || first == 'b') && (second == '"' || second == '\'')) {
        return 2;
    }
    return first == 'r' && second == 'b' && (third == '"' || third == '\'') ? 3 : 0;
}

void scan__next(struct scanner *scanner)
{
    struct token *token = &scanner->token;
    run__spend(scanner->run, 1);
    token->symbol[0] = '\0';
    if (scanner->line_start && scanner->brackets == 0 && scan_indentation(scanner)) {
        return;
    }
    if (scanner->outdents > 0) {
        scanner->outdents--;
        token->type = TOKEN_OUTDENT;
        token->start = token->end = scanner->place;
        return;
    }
    skip_blanks(scanner);
    token->start = scanner->place;
    char c = peek(scanner, 0);
    size_t prefix = string_prefix(scanner);
    if (scanner->at == scanner->end) {
        /* Blocks that are still open end here. */
        scanner->line_start = false;
        token->type = TOKEN_END;
        if (scanner->indent_count > 0 && scanner->brackets == 0) {
            scanner->indent_count--;
            token->type = TOKEN_OUTDENT;
        }
    } else if (c == '\n') {
        advance(scanner);
        scanner->line_start = true;
        token->type = TOKEN_NEWLINE;
    } else if (prefix > 0) {
        scan_string(scanner, prefix - 1);
    } else if (is_name_start(c)) {
        scan_name(scanner);
    } else if (is_digit(c) || (c == '.' && is_digit(peek(scanner, 1)))) {
        scan_number(scanner);
    } else {
        scan_symbol(scanner);
    }
    token->end = scanner->place;
}
