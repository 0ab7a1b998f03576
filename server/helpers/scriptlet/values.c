/* See values.h. */
#include "values.h"
#include "wire.h"
#include <string.h>

static void append_value(struct buf *out, enum scriptlet_value kind)
{
    const char byte = (char)kind;
    buf_add(out, &byte, 1);
}

static void put_text(struct buf *out, const char *text)
{
    buf_add(out, text != NULL ? text : "", text != NULL ? strlen(text) + 1 : 1);
}

void value_none(struct buf *out)
{
    append_value(out, VALUE_NONE);
}

void value_bool(struct buf *out, bool truth)
{
    append_value(out, truth ? VALUE_TRUE : VALUE_FALSE);
}

void value_int(struct buf *out, int64_t number)
{
    append_value(out, VALUE_INT);
    buf_add(out, &number, sizeof(number));
}

void value_unsigned(struct buf *out, uint64_t number)
{
    append_value(out, VALUE_UNSIGNED);
    buf_add(out, &number, sizeof(number));
}

void value_float(struct buf *out, double number)
{
    append_value(out, VALUE_FLOAT);
    buf_add(out, &number, sizeof(number));
}

void value_text(struct buf *out, const char *text)
{
    append_value(out, VALUE_TEXT);
    put_text(out, text);
}

void value_list_begin(struct buf *out)
{
    append_value(out, VALUE_LIST);
}

void value_dict_begin(struct buf *out)
{
    append_value(out, VALUE_DICT);
}

void value_object_begin(struct buf *out, const char *type)
{
    append_value(out, VALUE_OBJECT);
    put_text(out, type);
}

void value_key(struct buf *out, const char *name)
{
    value_text(out, name);
}

void value_end(struct buf *out)
{
    append_value(out, VALUE_END);
}
