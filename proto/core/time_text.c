/* See time_text.h. */
#include "time_text.h"

#include <stdio.h>
#include <time.h>

#define DATE_AND_MINUTE "%Y/%m/%d %H:%M"

const char *time_text_utc(int64_t unix_s, char out[TIME_TEXT_SIZE])
{
    const time_t moment = (time_t)unix_s;
    struct tm parts;
    if (gmtime_r(&moment, &parts) == NULL || strftime(out, TIME_TEXT_SIZE, DATE_AND_MINUTE " UTC", &parts) == 0) {
        snprintf(out, TIME_TEXT_SIZE, "an invalid time");
    }
    return out;
}

const char *time_text_local(int64_t unix_s, char out[TIME_TEXT_SIZE])
{
    const time_t moment = (time_t)unix_s;
    struct tm parts;
    tzset();
    if (localtime_r(&moment, &parts) == NULL || strftime(out, TIME_TEXT_SIZE, DATE_AND_MINUTE " %Z", &parts) == 0) {
        return time_text_utc(unix_s, out);
    }
    return out;
}
