/* See lan_rules.h. */
#include "lan_rules.h"

enum lan_standing lan_compare_groups(struct lan_group own, struct lan_group other)
{
    if (own.size == 0 || other.size == 0) {
        return STANDING_UNKNOWN;
    }
    if (own.size != other.size) {
        return own.size > other.size ? STANDING_CONNECTED : STANDING_CUT_OFF;
    }
    if (own.has_uplink != other.has_uplink) {
        return own.has_uplink ? STANDING_CONNECTED : STANDING_CUT_OFF;
    }
    return own.lowest_member > other.lowest_member ? STANDING_TIED_REPORTED : STANDING_TIED;
}
