// Command cache runs three servers of a shop, which cache its stock in memory and sell from it concurrently. It
// demonstrates watches, reads from the nearest replica, and compare-and-set, and checks its result. TRUNKLINE_CONTEXT
// names the cluster.
//
//	go run ./client/examples/cache
package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/client"
)

const (
	shopBucket = "shop"
	stock      = 1000
	sales      = 100 // by each server
)

// Each server prefers a broker in its own zone. If there is none, the lowest round-trip time decides.
var zones = []string{"a", "b", "c"}

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	all, ctx := errgroup.WithContext(ctx) // if one goroutine fails, all of them stop
	var servers []*cache
	for _, zone := range zones {
		c, err := client.ConnectFromEnv(ctx, client.WithZone(zone))
		if err != nil {
			return err
		}
		defer c.Close(ctx)
		if _, err := c.Admin().EnsureBucket(ctx, shopBucket, client.BucketSpec{TTL: time.Hour}); err != nil {
			return err
		}
		server, err := openCache(ctx, c, shopBucket, "stock/")
		if err != nil {
			return err
		}
		all.Go(func() error { return server.keepFresh(ctx) })
		servers = append(servers, server)
	}
	finished := errors.New("finished")
	all.Go(func() error { return cmp.Or(demo(ctx, servers), finished) })
	if err := all.Wait(); !errors.Is(err, finished) {
		return err
	}
	return nil
}

func demo(ctx context.Context, servers []*cache) error {
	item, shop := rand.Text(), servers[0].bucket
	_, stockErr := shop.Put(ctx, "stock/"+item, []byte(strconv.Itoa(stock)))
	_, nameErr := shop.Put(ctx, "name/"+item, []byte("apples")) // not cached, so the nearest replica answers
	err := errors.Join(stockErr, nameErr, await(ctx, servers, "name/"+item, "apples"), await(ctx, servers, "stock/"+item, strconv.Itoa(stock)))
	if err != nil {
		return err
	}
	fmt.Printf("all servers see %d apples, and each sells %d\n", stock, sales)
	var selling errgroup.Group
	for _, server := range servers {
		selling.Go(func() error { return sell(ctx, server, item) })
	}
	left := strconv.Itoa(stock - len(servers)*sales)
	if err := selling.Wait(); err != nil {
		return err
	}
	if err := await(ctx, servers, "stock/"+item, left); err != nil {
		return err
	}
	fmt.Printf("all servers see %s apples, which are now taken off sale\n", left)
	if err := shop.Delete(ctx, "stock/"+item); err != nil {
		return err
	}
	if err := await(ctx, servers, "stock/"+item, ""); err != nil {
		return err
	}
	fmt.Println("ok: each sale counted once, and every cache followed")
	return nil
}

func sell(ctx context.Context, server *cache, item string) error {
	for range sales {
		time.Sleep(10 * time.Millisecond) // a customer arrives, and looks at the item
		if _, err := server.get(ctx, "name/"+item); err != nil {
			return err
		}
		err := server.update(ctx, "stock/"+item, func(value []byte) ([]byte, error) {
			n, err := strconv.Atoi(string(value))
			return []byte(strconv.Itoa(n - 1)), err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// await waits until every server sees a value, where "" stands for none.
func await(ctx context.Context, servers []*cache, key, want string) error {
	for i := 0; i < len(servers); {
		got := ""
		if e, err := servers[i].get(ctx, key); err == nil {
			got = string(e.Value)
		} else if !errors.Is(err, client.ErrKeyNotFound) {
			return err
		}
		switch {
		case got == want:
			i++
		case ctx.Err() != nil:
			return fmt.Errorf("the server in zone %s sees %q instead of %q for %s", zones[i], got, want, key)
		default:
			time.Sleep(10 * time.Millisecond)
		}
	}
	return nil
}
