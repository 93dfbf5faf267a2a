// The loads of gateway.py that use etcd's Go client.
//
// Usage: load ENDPOINT KIND COUNT IN_FLIGHT. It prepares, prints "ready", and begins at the end of its input.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"sync"
	"time"

	etcd "go.etcd.io/etcd/clientv3"
	pb "go.etcd.io/etcd/etcdserver/etcdserverpb"
)

const watches = 100

var (
	forever         = context.Background()
	value           = string(make([]byte, 256))
	client          *etcd.Client
	count, inFlight int
)

func main() {
	client = connect()
	count, inFlight = must(strconv.Atoi(os.Args[3])), must(strconv.Atoi(os.Args[4]))
	map[string]func(){
		"put": puts, "get": gets, "compare-and-swap": swaps, "keep-alive": renewals, "leases": leases,
		"watch event":                  func() { events(func() *etcd.Client { return client }) },
		"watch event, own connections": func() { events(connect) },
	}[os.Args[2]]()
}

func connect() *etcd.Client { return must(etcd.NewFromURL(os.Args[1])) }

func must[T any](result T, err error) T {
	require(err == nil, err)
	return result
}

func require(holds bool, problem any) {
	if !holds {
		log.Fatal(problem)
	}
}

func begin() {
	fmt.Println("ready")
	must(io.ReadAll(os.Stdin))
}

// spread divides calls among inFlight callers. Each call has a deadline, as in real programs.
func spread(calls int, call func(ctx context.Context, caller int)) {
	var callers sync.WaitGroup
	callers.Add(inFlight)
	for caller := 0; caller < inFlight; caller++ {
		go func(caller int) {
			for n := caller; n < calls; n += inFlight {
				ctx, cancel := context.WithTimeout(forever, time.Minute)
				call(ctx, caller)
				cancel()
			}
			callers.Done()
		}(caller)
	}
	callers.Wait()
}

func key(caller int) string { return "load/" + strconv.Itoa(caller) }

func put(ctx context.Context, caller int) { must(client.Put(ctx, key(caller), value)) }

func puts() {
	spread(inFlight, put)
	begin()
	spread(count, put)
}

func gets() {
	spread(inFlight, put)
	begin()
	spread(count, func(ctx context.Context, caller int) {
		require(len(must(client.Get(ctx, key(caller))).Kvs) == 1, "a key is missing")
	})
}

// swaps sends the transaction with which Kubernetes updates an object.
func swaps() {
	revisions := make([]int64, inFlight)
	spread(inFlight, func(ctx context.Context, caller int) {
		revisions[caller] = must(client.Put(ctx, key(caller), value)).Header.Revision
	})
	begin()
	spread(count, func(ctx context.Context, caller int) {
		name := key(caller)
		unchanged := etcd.Compare(etcd.ModRevision(name), "=", revisions[caller])
		response := must(client.Txn(ctx).If(unchanged).Then(etcd.OpPut(name, value)).Else(etcd.OpGet(name)).Commit())
		require(response.Succeeded, "a comparison failed")
		revisions[caller] = response.Header.Revision
	})
}

// renewals renews each of inFlight leases on one stream, as soon as its last renewal is answered.
func renewals() {
	due := make(chan int64, inFlight)
	spread(inFlight, func(ctx context.Context, _ int) { due <- int64(must(client.Grant(ctx, 600)).ID) })
	stream := must(pb.NewLeaseClient(client.ActiveConnection()).LeaseKeepAlive(forever))
	begin()
	go func() {
		for n := 0; n < count; n++ {
			must(n, stream.Send(&pb.LeaseKeepAliveRequest{ID: <-due}))
		}
	}()
	for n := 0; n < count; n++ {
		response := must(stream.Recv())
		require(response.TTL > 0, "a lease has ended")
		due <- response.ID
	}
}

// events delivers each put to all watches. The watches of one client share a stream.
func events(watcher func() *etcd.Client) {
	var channels [watches]etcd.WatchChan
	for n := range channels {
		channels[n] = watcher().Watch(forever, "load/", etcd.WithPrefix(), etcd.WithCreatedNotify())
		<-channels[n]
	}
	begin()
	spread(count/watches, put)
	for _, channel := range channels {
		for missing := count / watches; missing > 0; {
			response := <-channel
			require(len(response.Events) > 0, "a watch has ended")
			missing -= len(response.Events)
		}
	}
}

// leases keeps leases of 10 s alive for 30 s, and prints how many both the client and the server still have.
func leases() {
	var kept sync.Map
	spread(count, func(ctx context.Context, _ int) {
		id := must(client.Grant(ctx, 10)).ID
		kept.Store(id, true)
		go func() {
			for range must(client.KeepAlive(forever, id)) {
			}
			kept.Delete(id)
		}()
	})
	begin()
	time.Sleep(30 * time.Second)
	alive := 0
	for _, lease := range must(client.Leases(forever)).Leases {
		if _, isKept := kept.Load(lease.ID); isKept {
			alive++
		}
	}
	fmt.Println(alive)
}
