// Sends each call that covey uses through MAAS's Go client, which checks the fields of every answer.
// Usage: maas_client URL KEY
package main

import (
	"fmt"
	"net/url"
	"os"

	maas "github.com/juju/gomaasapi/v2"
)

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func main() {
	base, key := os.Args[1]+"/api/2.0/", os.Args[2]
	controller := must(maas.NewController(maas.ControllerArgs{BaseURL: base, APIKey: key}))
	machine := must(controller.Machines(maas.MachinesArgs{Hostnames: []string{"host"}}))[0]
	subnet := must(controller.Spaces())[0].Subnets()[0]
	device := must(machine.CreateDevice(maas.CreateMachineDeviceArgs{
		Hostname: "first", Domain: "maas", InterfaceName: "lan", MACAddress: "00:16:3e:00:00:01", Subnet: subnet}))
	extra := must(device.CreateInterface(maas.CreateInterfaceArgs{
		Name: "extra", MACAddress: "00:16:3e:00:00:02", VLAN: subnet.VLAN()}))
	check(extra.LinkSubnet(maas.LinkSubnetArgs{Mode: maas.LinkModeStatic, Subnet: subnet, IPAddress: "192.0.2.200"}))

	raw := must(maas.NewAuthenticatedClient(base, key))
	must(raw.Put(&url.URL{Path: "devices/" + device.SystemID() + "/"}, url.Values{"hostname": {"second"}}))
	found := must(machine.Devices(maas.DevicesArgs{Hostname: []string{"second"}, Domain: "maas"}))[0]
	fmt.Println(found.FQDN(), found.IPAddresses())

	check(extra.UnlinkSubnet(subnet))
	check(extra.Delete())
	check(device.Delete())
}
