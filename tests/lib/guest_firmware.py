"""Lets the guest of a live_moves.Traveller store data in its UEFI variables and in its TPM."""
import struct

import machines

VARIABLES, VENDOR = "/sys/firmware/efi/efivars", "12345678-1234-1234-1234-123456789abc"


def _shell(machine, script):
    return machines.shell(machine.asked(), machine.name, script)


def write_variable(machine, name):
    """The variable is persistent, and contains its name."""
    _shell(machine, f"grep -q efivarfs /proc/mounts || mount -t efivarfs none {VARIABLES}\n"
                    f"printf '\\007\\0\\0\\0{name}' >/run/variable; cat /run/variable >{VARIABLES}/{name}-{VENDOR}")


def store_in_tpm(machine, index, secret):
    """Sends TPM2_NV_DefineSpace. The secret is the password of the new index, which swtpm stores as it is."""
    body = (struct.pack(">IIIIHBHH", 0x12a, 0x40000001, 9, 0x40000009, 0, 0, 0, len(secret)) + secret +
            struct.pack(">HIHIHH", 14, 0x1500000 + index, 0xb, 0x40004, 0, 8))
    command = "".join(f"\\{byte:03o}" for byte in struct.pack(">HI", 0x8002, 6 + len(body)) + body)
    answer = _shell(machine, f"printf '{command}' >/run/command; exec 3<>/dev/tpm0; cat /run/command >&3\n"
                             "dd bs=4096 count=1 <&3 2>/dev/null | od -An -tx1")
    assert answer.split()[6:10] == ["00"] * 4, answer
