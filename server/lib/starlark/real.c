/* Floating-point numbers: the shortest text that reads back as the same number. */
#include "core.h"
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

bool real__parse(const char *at, size_t len, double *out)
{
    char text[512];
    size_t digits = 0;
    for (size_t i = 0; i < len; i++) {
        digits += at[i] >= '0' && at[i] <= '9';
    }
    if (len == 0 || len >= sizeof(text) || memchr(at, 'x', len) != NULL || memchr(at, 'X', len) != NULL) {
        return false;
    }
    memcpy(text, at, len);
    text[len] = '\0';
    char *end;
    if (text[0] == ' ' || (text[0] >= '\t' && text[0] <= '\r') || strchr(text, '(') != NULL) {
        return false;
    }
    *out = strtod(text, &end);
    return end == text + len && (digits == 0 || isfinite(*out));
}

/* Increments the last digit of "d.ddde…". Returns false if that would carry. */
static bool next_digit(char *text)
{
    char *last = strchr(text, 'e') - 1;
    if (*last == '9') {
        return false;
    }
    ++*last;
    return true;
}

/* Writes the fewest digits that identify this number. */
static void write_shortest(double number, char text[40])
{
    int exponent;
    bool edge = fabs(frexp(number, &exponent)) == 0.5;
    for (int digits = 0; digits < 17; digits++) {
        snprintf(text, 40, "%.*e", digits, number);
        if (strtod(text, NULL) == number) {
            return;
        }
        /* Numbers are closer together just below a power of 2, so a text that is not the nearest may also identify it.
         */
        if (edge && next_digit(text) && strtod(text, NULL) == number) {
            return;
        }
    }
}

void real__write(struct writer *writer, double number)
{
    char digits[40], text[64];
    if (!isfinite(number)) {
        write__format(writer, "%s", isnan(number) ? "nan" : number > 0 ? "+inf" : "-inf");
        return;
    }
    if (number == 0) {
        write__format(writer, "%s", signbit(number) ? "-0.0" : "0.0");
        return;
    }
    write_shortest(number, digits);
    char *mark = strchr(digits, 'e');
    int exponent = atoi(mark + 1), count = (int)(mark - digits) - (digits[0] == '-');
    int places = count > 1 ? count - 2 : 0; /* after the decimal point */
    if (exponent < -4 || exponent >= 6) {
        write__format(writer, "%s", digits);
        return;
    }
    places -= exponent;
    snprintf(text, sizeof(text), "%.*f", places > 0 ? places : 1, number);
    write__format(writer, "%s", text);
}

void real__write_as(struct writer *writer, double number, char conversion)
{
    if (!isfinite(number) || conversion == 'g') {
        real__write(writer, number);
        return;
    }
    char text[400];
    snprintf(text, sizeof(text), conversion == 'e' ? "%e" : "%f", number);
    write__format(writer, "%s", text);
}

double real__modulo(double a, double b)
{
    double rest = fmod(a, b);
    return rest != 0 && (rest < 0) != (b < 0) ? rest + b : rest;
}

double real__divide_down(double a, double b)
{
    return floor(a / b);
}
