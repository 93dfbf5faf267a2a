// The clients of fleet.py for etcd. fleet_worker.py describes the arguments and the commands.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"net"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	etcd "go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/balancer/resolver/endpoint"
	"go.etcd.io/etcd/pkg/transport"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

var (
	forever                   = context.Background()
	dials, handshakes, served atomic.Int64
)

type service struct {
	client *etcd.Client
	flag   atomic.Value
}

func main() {
	ttl, first, count := must(strconv.Atoi(os.Args[3])), must(strconv.Atoi(os.Args[4])), must(strconv.Atoi(os.Args[5]))
	services := make([]*service, count)
	for i := range services {
		services[i] = start(connect(os.Args[1], os.Args[2]), first+i, int64(ttl))
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		command, value, _ := strings.Cut(lines.Text(), " ")
		if command == "count" {
			fmt.Printf("{\"dials\": %d, \"handshakes\": %d, \"served\": %d}\n", dials.Load(), handshakes.Load(), served.Load())
			continue
		}
		for _, s := range services {
			go s.expect(value)
		}
	}
}

func connect(endpoints, credentials string) *etcd.Client {
	files := transport.TLSInfo{
		CertFile: credentials + "/client.crt", KeyFile: credentials + "/client.key", TrustedCAFile: credentials + "/ca.crt",
	}
	quiet := zap.NewProductionConfig()
	quiet.Sampling, quiet.Level = nil, zap.NewAtomicLevelAt(zap.FatalLevel)
	dial := func(limit context.Context, address string) (net.Conn, error) {
		dials.Add(1)
		connection, err := endpoint.Dialer(limit, address)
		if err == nil {
			handshakes.Add(1)
		}
		return connection, err
	}
	return must(etcd.New(etcd.Config{
		Endpoints:   strings.Split(endpoints, ","),
		TLS:         must(files.ClientConfig()),
		LogConfig:   &quiet,
		DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial)},
	}))
}

// start keeps a key and watches the flags.
func start(client *etcd.Client, number int, ttl int64) *service {
	s := &service{client: client}
	lease := must(client.Grant(forever, ttl)).ID
	put := must(client.Put(forever, fmt.Sprint("services/", number), "up", etcd.WithLease(lease)))
	go func() {
		for range must(client.KeepAlive(forever, lease)) {
		}
	}()
	go func() {
		for changes := range client.Watch(forever, "flags/", etcd.WithPrefix(), etcd.WithRev(put.Header.Revision)) {
			for _, event := range changes.Events {
				s.flag.Store(string(event.Kv.Value))
			}
		}
	}()
	return s
}

func (s *service) expect(value string) {
	for s.read() != nil {
		time.Sleep(time.Second)
	}
	for s.flag.Load() != value {
		time.Sleep(100 * time.Millisecond)
	}
	served.Add(1)
}

func (s *service) read() error {
	limit, cancel := context.WithTimeout(forever, 5*time.Second)
	defer cancel()
	_, err := s.client.Get(limit, "flags/a")
	return err
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
