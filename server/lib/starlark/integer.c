/* Integers of any size. One that fits 64 bits is a machine integer. Any other has a sign and 32-bit limbs, lowest
 * first. Results become machine integers again whenever they fit. */
#include "core.h"
#include <math.h>
#include <stdckdint.h>

/* Either kind of integer, as limbs. */
struct number {
    bool negative;
    uint32_t len;
    const uint32_t *limbs;
    uint32_t own[2];
};

static void view_as_limbs(value_t value, struct number *out)
{
    if (value.kind == KIND_BIG) {
        const struct big *big = as_big(value);
        *out = (struct number){.negative = big->negative, .len = big->len, .limbs = big->limbs};
        return;
    }
    int64_t number = value.as.number;
    uint64_t size = number < 0 ? 0 - (uint64_t)number : (uint64_t)number;
    *out = (struct number){.negative = number < 0, .own = {(uint32_t)size, (uint32_t)(size >> 32)}};
    out->len = out->own[1] != 0 ? 2 : out->own[0] != 0;
    out->limbs = out->own;
}

static struct big *big_new(struct starlark *run, size_t len)
{
    if (len > UINT32_MAX / 64) {
        run__limit(run, STARLARK_OUT_OF_MEMORY);
    }
    run__spend(run, len / 16);
    struct big *big = run__allocate(run, sizeof(*big) + len * sizeof(uint32_t));
    big->negative = false;
    big->len = (uint32_t)len;
    return big;
}

/* Removes leading zero limbs, and returns a machine integer if the value fits. */
static value_t normalize(struct big *big)
{
    while (big->len > 0 && big->limbs[big->len - 1] == 0) {
        big->len--;
    }
    if (big->len <= 2) {
        uint64_t size = big->len > 0 ? big->limbs[0] : 0;
        if (big->len == 2) {
            size |= (uint64_t)big->limbs[1] << 32;
        }
        if (size <= (uint64_t)INT64_MAX + big->negative) {
            return make_int((int64_t)(big->negative ? 0 - size : size));
        }
    }
    return make(KIND_BIG, big);
}

static int compare_magnitudes(const struct number *a, const struct number *b)
{
    if (a->len != b->len) {
        return a->len > b->len ? 1 : -1;
    }
    for (uint32_t i = a->len; i-- > 0;) {
        if (a->limbs[i] != b->limbs[i]) {
            return a->limbs[i] > b->limbs[i] ? 1 : -1;
        }
    }
    return 0;
}

static value_t add_magnitudes(struct starlark *run, const struct number *a, const struct number *b, bool negative)
{
    if (a->len < b->len) {
        const struct number *other = a;
        a = b;
        b = other;
    }
    struct big *sum = big_new(run, a->len + 1);
    uint64_t carry = 0;
    for (uint32_t i = 0; i < a->len; i++) {
        carry += (uint64_t)a->limbs[i] + (i < b->len ? b->limbs[i] : 0);
        sum->limbs[i] = (uint32_t)carry;
        carry >>= 32;
    }
    sum->limbs[a->len] = (uint32_t)carry;
    sum->negative = negative;
    return normalize(sum);
}

/* Returns |a| - |b|, where |a| >= |b|. */
static value_t subtract_magnitudes(struct starlark *run, const struct number *a, const struct number *b, bool negative)
{
    struct big *rest = big_new(run, a->len);
    int64_t carry = 0;
    for (uint32_t i = 0; i < a->len; i++) {
        carry += (int64_t)a->limbs[i] - (i < b->len ? b->limbs[i] : 0);
        rest->limbs[i] = (uint32_t)carry;
        carry >>= 32;
    }
    rest->negative = negative;
    return normalize(rest);
}

static value_t add_numbers(struct starlark *run, value_t a, value_t b, bool subtract)
{
    struct number left, right;
    view_as_limbs(a, &left);
    view_as_limbs(b, &right);
    right.negative ^= subtract;
    if (left.negative == right.negative) {
        return add_magnitudes(run, &left, &right, left.negative);
    }
    if (compare_magnitudes(&left, &right) >= 0) {
        return subtract_magnitudes(run, &left, &right, left.negative);
    }
    return subtract_magnitudes(run, &right, &left, right.negative);
}

value_t integer__add(struct starlark *run, value_t a, value_t b)
{
    int64_t sum;
    if (a.kind == KIND_INT && b.kind == KIND_INT && !ckd_add(&sum, a.as.number, b.as.number)) {
        return make_int(sum);
    }
    return add_numbers(run, a, b, false);
}

value_t integer__subtract(struct starlark *run, value_t a, value_t b)
{
    int64_t rest;
    if (a.kind == KIND_INT && b.kind == KIND_INT && !ckd_sub(&rest, a.as.number, b.as.number)) {
        return make_int(rest);
    }
    return add_numbers(run, a, b, true);
}

value_t integer__negate(struct starlark *run, value_t a)
{
    return integer__subtract(run, make_int(0), a);
}

value_t integer__multiply(struct starlark *run, value_t a, value_t b)
{
    int64_t product;
    if (a.kind == KIND_INT && b.kind == KIND_INT && !ckd_mul(&product, a.as.number, b.as.number)) {
        return make_int(product);
    }
    struct number left, right;
    view_as_limbs(a, &left);
    view_as_limbs(b, &right);
    struct big *big = big_new(run, (size_t)left.len + right.len);
    big->negative = left.negative != right.negative;
    memset(big->limbs, 0, big->len * sizeof(uint32_t));
    for (uint32_t i = 0; i < left.len; i++) {
        run__spend(run, right.len / 16);
        uint64_t carry = 0;
        for (uint32_t j = 0; j < right.len; j++) {
            carry += (uint64_t)left.limbs[i] * right.limbs[j] + big->limbs[i + j];
            big->limbs[i + j] = (uint32_t)carry;
            carry >>= 32;
        }
        big->limbs[i + right.len] = (uint32_t)carry;
    }
    return normalize(big);
}

/* Divides by one limb in place, and returns the remainder. */
static uint32_t divide_small(uint32_t *limbs, uint32_t len, uint32_t by)
{
    uint64_t rest = 0;
    for (uint32_t i = len; i-- > 0;) {
        rest = rest << 32 | limbs[i];
        limbs[i] = (uint32_t)(rest / by);
        rest %= by;
    }
    return (uint32_t)rest;
}

/* Long division with limbs as digits. Both numbers are shifted so that the divisor's top bit is set. The digit
 * estimated from its two highest limbs is then at most one too high after the correction below. */
static void divide_magnitudes(struct starlark *run, const struct number *a, const struct number *b,
                              struct big *quotient, struct big *rest)
{
    const uint32_t n = b->len, m = a->len - n;
    const int shift = __builtin_clz(b->limbs[n - 1]);
    uint32_t *divisor = run__block(run, n * sizeof(uint32_t));
    for (uint32_t i = 0; i < n; i++) {
        divisor[i] = b->limbs[i] << shift | (uint32_t)((uint64_t)(i > 0 ? b->limbs[i - 1] : 0) >> (32 - shift));
    }
    for (uint32_t i = 0; i <= a->len; i++) {
        uint64_t high = i < a->len ? a->limbs[i] : 0;
        rest->limbs[i] = (uint32_t)(high << shift | (uint64_t)(i > 0 ? a->limbs[i - 1] : 0) >> (32 - shift));
    }
    for (uint32_t j = m + 1; j-- > 0;) {
        run__spend(run, n / 16);
        uint32_t *part = rest->limbs + j;
        uint64_t top = (uint64_t)part[n] << 32 | part[n - 1];
        uint64_t digit = top / divisor[n - 1], left = top % divisor[n - 1];
        while (digit > UINT32_MAX || digit * divisor[n - 2] > (left << 32 | part[n - 2])) {
            digit--;
            left += divisor[n - 1];
            if (left > UINT32_MAX) {
                break;
            }
        }
        int64_t borrow = 0;
        uint64_t carry = 0;
        for (uint32_t i = 0; i < n; i++) {
            carry += digit * divisor[i];
            borrow += (int64_t)part[i] - (uint32_t)carry;
            part[i] = (uint32_t)borrow;
            borrow >>= 32;
            carry >>= 32;
        }
        borrow += (int64_t)part[n] - (int64_t)carry;
        part[n] = (uint32_t)borrow;
        if (borrow < 0) {
            digit--;
            carry = 0;
            for (uint32_t i = 0; i < n; i++) {
                carry += (uint64_t)part[i] + divisor[i];
                part[i] = (uint32_t)carry;
                carry >>= 32;
            }
            part[n] += (uint32_t)carry;
        }
        quotient->limbs[j] = (uint32_t)digit;
    }
    for (uint32_t i = 0; i < n; i++) {
        rest->limbs[i] = (uint32_t)((uint64_t)rest->limbs[i + 1] << 32 >> shift) | rest->limbs[i] >> shift;
    }
    rest->len = n;
    run__release(run, divisor, n * sizeof(uint32_t));
}

value_t integer__divide(struct starlark *run, value_t a, value_t b, value_t *rest)
{
    if (a.kind == KIND_INT && b.kind == KIND_INT && !(a.as.number == INT64_MIN && b.as.number == -1)) {
        int64_t quotient = a.as.number / b.as.number, left = a.as.number % b.as.number;
        if (left != 0 && (left < 0) != (b.as.number < 0)) {
            quotient--;
            left += b.as.number;
        }
        *rest = make_int(left);
        return make_int(quotient);
    }
    struct number dividend, divisor;
    view_as_limbs(a, &dividend);
    view_as_limbs(b, &divisor);
    value_t quotient = make_int(0);
    if (compare_magnitudes(&dividend, &divisor) < 0) {
        *rest = a;
    } else {
        struct big *down = big_new(run, (size_t)dividend.len - divisor.len + 1);
        struct big *left = big_new(run, (size_t)dividend.len + 1);
        if (divisor.len == 1) {
            memcpy(down->limbs, dividend.limbs, dividend.len * sizeof(uint32_t));
            left->limbs[0] = divide_small(down->limbs, dividend.len, divisor.limbs[0]);
            left->len = 1;
        } else {
            divide_magnitudes(run, &dividend, &divisor, down, left);
        }
        down->negative = dividend.negative != divisor.negative;
        left->negative = dividend.negative;
        quotient = normalize(down);
        *rest = normalize(left);
    }
    /* The quotient was rounded towards 0, but must be rounded down. */
    if (integer__sign(*rest) != 0 && dividend.negative != divisor.negative) {
        *rest = integer__add(run, *rest, b);
        return integer__subtract(run, quotient, make_int(1));
    }
    return quotient;
}

/* Returns limb `i` of the infinite two's complement. *carry starts at 1. */
static uint32_t complement_limb(const struct number *a, uint32_t i, uint32_t *carry)
{
    uint32_t limb = i < a->len ? a->limbs[i] : 0;
    if (!a->negative) {
        return limb;
    }
    limb = ~limb + *carry;
    *carry = *carry != 0 && limb == 0;
    return limb;
}

value_t integer__bits(struct starlark *run, char operation, value_t a, value_t b)
{
    if (a.kind == KIND_INT && b.kind == KIND_INT) {
        int64_t x = a.as.number, y = b.as.number;
        return make_int(operation == '&' ? x & y : operation == '|' ? x | y : x ^ y);
    }
    struct number left, right;
    view_as_limbs(a, &left);
    view_as_limbs(b, &right);
    uint32_t len = (left.len > right.len ? left.len : right.len) + 1, carry_left = 1, carry_right = 1;
    struct big *made = big_new(run, len);
    for (uint32_t i = 0; i < len; i++) {
        uint32_t x = complement_limb(&left, i, &carry_left), y = complement_limb(&right, i, &carry_right);
        made->limbs[i] = operation == '&' ? x & y : operation == '|' ? x | y : x ^ y;
    }
    if (made->limbs[len - 1] >> 31) {
        uint32_t carry = 1;
        for (uint32_t i = 0; i < len; i++) {
            made->limbs[i] = ~made->limbs[i] + carry;
            carry = carry != 0 && made->limbs[i] == 0;
        }
        made->negative = true;
    }
    return normalize(made);
}

value_t integer__shift(struct starlark *run, value_t a, int64_t left)
{
    struct number number;
    view_as_limbs(a, &number);
    if (left >= 0) {
        uint32_t limbs = (uint32_t)(left / 32), bits = (uint32_t)(left % 32);
        struct big *made = big_new(run, (size_t)number.len + limbs + 1);
        made->negative = number.negative;
        memset(made->limbs, 0, made->len * sizeof(uint32_t));
        for (uint32_t i = 0; i < number.len; i++) {
            uint64_t moved = (uint64_t)number.limbs[i] << bits;
            made->limbs[i + limbs] |= (uint32_t)moved;
            made->limbs[i + limbs + 1] = (uint32_t)(moved >> 32);
        }
        return normalize(made);
    }
    uint64_t right = 0 - (uint64_t)left;
    if (right / 32 >= number.len) {
        return make_int(number.negative ? -1 : 0);
    }
    uint32_t limbs = (uint32_t)(right / 32), bits = (uint32_t)(right % 32);
    struct big *made = big_new(run, number.len - limbs);
    bool lost = bits > 0 && number.limbs[limbs] << (32 - bits) != 0;
    for (uint32_t i = 0; i < limbs; i++) {
        lost |= number.limbs[i] != 0;
    }
    for (uint32_t i = limbs; i < number.len; i++) {
        uint64_t high = i + 1 < number.len ? number.limbs[i + 1] : 0;
        made->limbs[i - limbs] = (uint32_t)((high << 32 | number.limbs[i]) >> bits);
    }
    made->negative = number.negative;
    value_t moved = normalize(made);
    return lost && number.negative ? integer__subtract(run, moved, make_int(1)) : moved;
}

int integer__sign(value_t a)
{
    if (a.kind == KIND_BIG) {
        return as_big(a)->negative ? -1 : 1;
    }
    return (a.as.number > 0) - (a.as.number < 0);
}

int integer__compare(value_t a, value_t b)
{
    if (a.kind == KIND_INT && b.kind == KIND_INT) {
        return (a.as.number > b.as.number) - (a.as.number < b.as.number);
    }
    struct number left, right;
    view_as_limbs(a, &left);
    view_as_limbs(b, &right);
    if (left.negative != right.negative) {
        return left.negative ? -1 : 1;
    }
    return left.negative ? compare_magnitudes(&right, &left) : compare_magnitudes(&left, &right);
}

uint32_t integer__hash(value_t a)
{
    struct number number;
    view_as_limbs(a, &number);
    uint64_t hash = number.negative;
    for (uint32_t i = 0; i < number.len; i++) {
        hash = (hash ^ number.limbs[i]) * 0xff51afd7ed558ccdu;
        hash ^= hash >> 32;
    }
    return (uint32_t)hash;
}

/* Rounds to nearest, ties to even. The result depends on the highest 64 bits and on whether any lower bit is set. */
double integer__to_float(value_t a)
{
    if (a.kind == KIND_INT) {
        return (double)a.as.number;
    }
    const struct big *big = as_big(a);
    if (big->len > 40) {
        return big->negative ? -INFINITY : INFINITY;
    }
    int shift = __builtin_clz(big->limbs[big->len - 1]);
    uint64_t top = (uint64_t)big->limbs[big->len - 1] << 32 | big->limbs[big->len - 2];
    uint32_t next = big->len > 2 ? big->limbs[big->len - 3] : 0;
    bool below = shift > 0 ? next << shift != 0 : next != 0;
    if (shift > 0) {
        top = top << shift | next >> (32 - shift);
    }
    for (uint32_t i = 0; i + 3 < big->len; i++) {
        below |= big->limbs[i] != 0;
    }
    double size = ldexp((double)(top | below), (int)(big->len - 2) * 32 - shift);
    return big->negative ? -size : size;
}

value_t integer__from_float(struct starlark *run, double number)
{
    if (fabs(number) < 0x1p63) {
        return make_int((int64_t)number);
    }
    int exponent;
    double fraction = frexp(fabs(number), &exponent);
    value_t value = integer__shift(run, make_int((int64_t)ldexp(fraction, 53)), exponent - 53);
    return number < 0 ? integer__negate(run, value) : value;
}

value_t integer__from_unsigned(struct starlark *run, uint64_t number)
{
    struct big *big = big_new(run, 2);
    big->limbs[0] = (uint32_t)number;
    big->limbs[1] = (uint32_t)(number >> 32);
    return normalize(big);
}

static unsigned digit_of(char letter)
{
    if (letter >= '0' && letter <= '9') {
        return (unsigned)(letter - '0');
    }
    letter |= 0x20;
    return letter >= 'a' && letter <= 'z' ? (unsigned)(letter - 'a') + 10 : 99;
}

bool integer__parse(struct starlark *run, const char *at, size_t len, unsigned base, value_t *out)
{
    if (len == 0) {
        return false;
    }
    for (size_t i = 0; i < len; i++) {
        if (digit_of(at[i]) >= base) {
            return false;
        }
    }
    /* No digit has more than 6 bits. */
    struct big *big = len > 10 ? big_new(run, len * 6 / 32 + 2) : NULL;
    uint64_t small = 0;
    if (big == NULL) {
        for (size_t i = 0; i < len; i++) {
            small = small * base + digit_of(at[i]);
        }
        *out = make_int((int64_t)small);
        return true;
    }
    big->len = 0;
    for (size_t i = 0; i < len;) {
        uint32_t scale = 1, part = 0;
        for (; i < len && scale <= UINT32_MAX / base; i++) {
            scale *= base;
            part = part * base + digit_of(at[i]);
        }
        run__spend(run, big->len / 16);
        uint64_t carry = part;
        for (uint32_t j = 0; j < big->len; j++) {
            carry += (uint64_t)big->limbs[j] * scale;
            big->limbs[j] = (uint32_t)carry;
            carry >>= 32;
        }
        if (carry != 0) {
            big->limbs[big->len++] = (uint32_t)carry;
        }
    }
    *out = normalize(big);
    return true;
}

void integer__write(struct writer *writer, value_t a, unsigned base, bool upper)
{
    const char *digits = upper ? "0123456789ABCDEF" : "0123456789abcdef";
    struct starlark *run = writer->run;
    struct number number;
    view_as_limbs(a, &number);
    uint32_t len = number.len;
    /* Each limb gives at most 11 octal digits. */
    size_t size = (size_t)len * 11 + 2, at = size;
    uint32_t *limbs = run__block(run, len * sizeof(uint32_t) + 1);
    char *text = run__block(run, size);
    memcpy(limbs, number.limbs, len * sizeof(uint32_t));
    const uint32_t scale = base == 10 ? 1000000000 : base == 8 ? 1 << 30 : 1 << 28;
    const int scale_digits = base == 10 ? 9 : base == 8 ? 10 : 7;
    while (len > 0) {
        run__spend(run, len / 16);
        uint32_t part = divide_small(limbs, len, scale);
        while (len > 0 && limbs[len - 1] == 0) {
            len--;
        }
        for (int i = 0; i < scale_digits && (len > 0 || part > 0); i++) {
            text[--at] = digits[part % base];
            part /= base;
        }
    }
    if (at == size) {
        text[--at] = '0';
    }
    if (number.negative) {
        text[--at] = '-';
    }
    write__bytes(writer, text + at, size - at);
    run__release(run, text, size);
    run__release(run, limbs, number.len * sizeof(uint32_t) + 1);
}
