// See ../README.md. protoc -I PROTO --go_out=GOPATH/src --go-grpc_out=GOPATH/src covey/v1/*.proto
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"

	"covey/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// Mutual TLS; the cluster's certificate carries this name on every member.
func connect(address, folder string) *grpc.ClientConn {
	own, err := tls.LoadX509KeyPair(filepath.Join(folder, "client.crt"), filepath.Join(folder, "client.key"))
	must(err)
	cluster, err := os.ReadFile(filepath.Join(folder, "cluster.crt"))
	must(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(cluster)
	config := &tls.Config{Certificates: []tls.Certificate{own}, RootCAs: roots, ServerName: "127.0.0.1"}
	connection, err := grpc.Dial(address, grpc.WithTransportCredentials(credentials.NewTLS(config)))
	must(err)
	return connection
}

type cloud struct {
	context.Context
	operations covey.OperationsClient
}

// done waits for an operation and treats its failure as an error.
func (c cloud) done(operation *covey.Operation, err error) *covey.Operation {
	must(err)
	ended, err := c.operations.WaitOperation(c, &covey.WaitOperationRequest{Id: operation.Id})
	must(err)
	if ended.Err != "" {
		log.Fatal(ended.Err)
	}
	return ended
}

// attach opens one stream of a command, sends data, closes the input and returns the output.
func (c cloud) attach(operation *covey.Operation, stream string, data []byte) string {
	both, err := c.operations.Connect(c)
	must(err)
	secret := operation.Metadata.Fields["fds"].GetStructValue().Fields[stream].GetStringValue()
	must(both.Send(&covey.StreamFrame{Id: operation.Id, Secret: secret}))
	if data != nil {
		must(both.Send(&covey.StreamFrame{Data: data, End: true}))
	}
	must(both.CloseSend())
	text := ""
	for {
		frame, err := both.Recv()
		if err == io.EOF {
			return text
		}
		must(err)
		text += string(frame.Data)
	}
}

func main() {
	if len(os.Args) != 5 {
		log.Fatal("usage: launch HOST:PORT DIRECTORY IMAGE NAME")
	}
	connection, image, name := connect(os.Args[1], os.Args[2]), os.Args[3], os.Args[4]
	c := cloud{context.Background(), covey.NewOperationsClient(connection)}
	instances := covey.NewInstancesClient(connection)
	found, err := instances.ListInstances(c, &covey.ListInstancesRequest{Recursion: 1})
	must(err)
	fmt.Print("before:")
	for _, one := range found.Instances {
		fmt.Print(" ", one.Name)
	}
	fmt.Println()

	events, err := covey.NewEventsClient(connection).Watch(c, &covey.WatchRequest{Type: "lifecycle"})
	must(err)
	_, err = events.Recv() // an empty event confirms the watch; no later event is missed
	must(err)
	source := &covey.InstanceSource{Type: "image", Alias: image}
	c.done(instances.CreateInstance(c, &covey.CreateInstanceRequest{Name: name, Source: source}))
	c.done(instances.UpdateInstanceState(c, &covey.UpdateInstanceStateRequest{Name: name, Action: "start"}))
	for action := ""; action != "instance-started"; {
		event, err := events.Recv()
		must(err)
		action = event.Metadata.Fields["action"].GetStringValue()
		fmt.Println("event:", action)
	}

	running, err := instances.ExecInstance(c, &covey.ExecInstanceRequest{Name: name, Command: []string{"cat"}, WaitForWebsocket: true})
	must(err)
	go c.attach(running, "0", []byte("hello from Go\n"))
	go c.attach(running, "2", nil)
	fmt.Print("output: ", c.attach(running, "1", nil))
	fmt.Println("exit code:", c.done(running, nil).Metadata.Fields["return"].GetNumberValue())
}
