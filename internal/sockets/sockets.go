// Package sockets defines the network on which brokers and clients open their sockets. Programs use the kernel's.
// Tests in simulated time pass the one of package simnet, which no program links.
package sockets

import (
	"context"
	"net"
	"time"
)

// Network opens sockets. Its methods behave like their namesakes in package net. In a configuration, a nil Network
// stands for the kernel's.
type Network interface {
	Listen(network, addr string) (net.Listener, error)
	ListenPacket(network, addr string) (net.PacketConn, error)
	DialContext(ctx context.Context, network, addr string) (net.Conn, error)
}

// ClientOption returns the client.Option that puts a client on a network. Package client sets this variable during its
// initialisation, which keeps the option out of the public API.
var ClientOption func(Network) any

// BulkOption returns the client.Option that moves traffic to TCP after so many bytes, or after the default for 0.
// It lets the simulator's few records do so. Package client sets this variable like [ClientOption].
var BulkOption func(bytes int) any

// Kernel is the operating system's network. It returns the types of package net unwrapped, so callers can reach socket
// options and offloading through a type assertion.
type Kernel struct {
	KeepAlive   time.Duration // see [net.Dialer.KeepAlive]
	DialTimeout time.Duration // see [net.Dialer.Timeout]
}

// Or returns the configured network, or the kernel's if that is nil.
func Or(configured Network, kernel Kernel) Network {
	if configured != nil {
		return configured
	}
	return kernel
}

// Listen implements Network.
func (k Kernel) Listen(network, addr string) (net.Listener, error) {
	return (&net.ListenConfig{KeepAlive: k.KeepAlive}).Listen(context.Background(), network, addr)
}

// ListenPacket implements Network.
func (Kernel) ListenPacket(network, addr string) (net.PacketConn, error) {
	return net.ListenPacket(network, addr)
}

// DialContext implements Network.
func (k Kernel) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	return (&net.Dialer{KeepAlive: k.KeepAlive, Timeout: k.DialTimeout}).DialContext(ctx, network, addr)
}
