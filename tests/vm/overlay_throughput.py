"""For overlay-encryption: prints the throughput of TCP between two network namespaces, to two addresses in turns.

Usage: overlay_throughput.py SOURCE TARGET ENCRYPTED_ADDRESS PLAIN_ADDRESS"""
import ctypes
import socket
import statistics
import sys
import threading
import time

CLONE_NEWNET = 0x40000000
ROUNDS = 5
ROUND_SECONDS = 1
BLOCK = 1 << 18


def socket_in(namespace):
    with open(f"/run/netns/{namespace}", "rb") as file:
        assert ctypes.CDLL(None).setns(file.fileno(), CLONE_NEWNET) == 0, namespace
    return socket.socket()


def send_for_a_round(client):
    block, deadline = bytes(BLOCK), time.monotonic() + ROUND_SECONDS
    while time.monotonic() < deadline:
        client.sendall(block)
    client.shutdown(socket.SHUT_WR)


def megabits(source, target, address):
    with socket_in(target) as server, socket_in(source) as client:
        server.bind((address, 0))
        server.listen()
        client.connect(server.getsockname())
        with server.accept()[0] as stream:
            block, total, started = bytearray(BLOCK), 0, time.monotonic()
            sender = threading.Thread(target=send_for_a_round, args=(client,))
            sender.start()
            while size := stream.recv_into(block):
                total += size
            sender.join()
            return total * 8 / (time.monotonic() - started) / 1e6


def main(source, target, *addresses):
    rounds = [[megabits(source, target, address) for address in addresses] for _ in range(ROUNDS)]
    for encrypted, plain in rounds:
        print(f"{encrypted:.1f} Mbit/s with encryption, {plain:.1f} Mbit/s without")
    print(f"median ratio: {statistics.median(encrypted / plain for encrypted, plain in rounds):.3f}")


main(*sys.argv[1:])
