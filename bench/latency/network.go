package latency

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	tunName = "delay0"
	// maxFrame holds a packet of 64 KiB with its offload header.
	maxFrame = 65 << 10
	// maxQueued bounds the delayed packets. The relay drops further ones, as a switch would.
	maxQueued = 16384
)

// divertLoopback returns a device that receives all packets of lo, and delivers what is written to it.
func divertLoopback(ctx context.Context) (*os.File, error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	tun := os.NewFile(uintptr(fd), tunName)
	if err := configureTun(ctx, fd); err != nil {
		return nil, errors.Join(err, tun.Close())
	}
	return tun, nil
}

func configureTun(ctx context.Context, fd int) error {
	request, err := unix.NewIfreq(tunName)
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI | unix.IFF_VNET_HDR)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return fmt.Errorf("create a TUN device: %w", err)
	}
	const offloads = unix.TUN_F_CSUM | unix.TUN_F_TSO4 | unix.TUN_F_TSO6 | unix.TUN_F_USO4 | unix.TUN_F_USO6
	if err := unix.IoctlSetInt(fd, unix.TUNSETOFFLOAD, offloads); err != nil {
		return fmt.Errorf("%w: segmentation offload needs Linux 6.2: %w", errors.ErrUnsupported, err)
	}
	// A returning packet has lost its route, and the kernel would refuse its loopback addresses.
	for _, setting := range []string{"route_localnet", "accept_local"} {
		if err := os.WriteFile("/proc/sys/net/ipv4/conf/lo/"+setting, []byte("1"), 0); err != nil {
			return err
		}
	}
	const everything = " protocol ip u32 match u32 0 0 action mirred "
	for _, line := range []string{
		"ip link set lo mtu 9000", // that of a cloud network, since TCP counts its window in packets
		"ip link set " + tunName + " mtu 9000 txqueuelen 16384 up",
		"tc qdisc add dev lo clsact",
		"tc qdisc add dev " + tunName + " clsact",
		"tc filter add dev " + tunName + " ingress" + everything + "ingress redirect dev lo",
		"tc filter add dev lo egress" + everything + "egress redirect dev " + tunName,
	} {
		words := strings.Fields(line)
		if out, err := exec.CommandContext(ctx, words[0], words[1:]...).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", line, err, out)
		}
	}
	return nil
}

// packets is the source of delayed frames. It reuses their buffers.
type packets struct {
	free [][]byte
}

// receive returns the next frame, or nil if there is none.
func (p *packets) receive() ([]byte, error) {
	const small = 2 << 10
	if len(p.free) == 0 {
		p.free = append(p.free, make([]byte, maxFrame))
	}
	buffer := p.free[len(p.free)-1]
	n, err := transfer(unix.SYS_READ, buffer)
	if errors.Is(err, unix.EAGAIN) {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("read a packet: %w", err)
	}
	if n <= small {
		return bytes.Clone(buffer[:n]), nil
	}
	p.free = p.free[:len(p.free)-1]
	return buffer[:n], nil
}

func (p *packets) deliver(frame []byte) error {
	if cap(frame) == maxFrame {
		p.free = append(p.free, frame[:maxFrame])
	}
	if _, err := transfer(unix.SYS_WRITE, frame); err != nil {
		return fmt.Errorf("deliver a packet: %w", err)
	}
	return nil
}

func transfer(call uintptr, frame []byte) (int, error) {
	n, _, errno := unix.RawSyscall(call, tunFD, uintptr(unsafe.Pointer(&frame[0])), uintptr(len(frame))) //nolint:gosec // see Relay
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}
