// Package sim is the simulator: it runs real brokers and clients in simulated time, with all features at once, and checks
// what they did against a model of Trunkline's promises. README.md explains how to use it.
//
// Package plan turns a seed into steps, package world runs them, and package model judges the history. This package runs
// many worlds, sets the known defects aside, and shrinks the other failures. Its entry points are tests, because only a
// test can start a synctest bubble.
package sim
