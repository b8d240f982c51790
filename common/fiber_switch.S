/* void fiber_switch(void **ret_stack, void *to_stack): saves what a call must keep on the stack that runs, leaves its
 * pointer in *ret_stack, and goes on where the other stack was left. swapcontext does the same with two system calls,
 * for signal masks that never differ here. fiber_entry is where a new stack begins (see fiber.c).
 *
 * The linker keeps a protection only if every object claims it. This file claims landing pads for indirect branches (IBT
 * and BTI). It must not claim shadow stacks, because it returns to an address that the shadow stack does not have. */
#if defined(__x86_64__)
#if defined(__CET__) && (__CET__ & 1)
#define LANDING_PAD  endbr64
#define FEATURE_TYPE 0xc0000002 /* GNU_PROPERTY_X86_FEATURE_1_AND */
#else
#define LANDING_PAD
#endif
    .text
    .globl fiber_switch
    .type fiber_switch, @function
fiber_switch:
    LANDING_PAD
    pushq %rbp
    pushq %rbx
    pushq %r12
    pushq %r13
    pushq %r14
    pushq %r15
    movq %rsp, (%rdi)
    movq %rsi, %rsp
    popq %r15
    popq %r14
    popq %r13
    popq %r12
    popq %rbx
    popq %rbp
    ret
    .size fiber_switch, .-fiber_switch

    .globl fiber_entry
    .type fiber_entry, @function
fiber_entry:
    movq %rbx, %rdi
    xorl %ebp, %ebp
    call fiber_begin
    ud2
    .size fiber_entry, .-fiber_entry
#elif defined(__aarch64__)
#if defined(__ARM_FEATURE_BTI_DEFAULT)
#define LANDING_PAD  hint #34   /* bti c */
#define FEATURE_TYPE 0xc0000000 /* GNU_PROPERTY_AARCH64_FEATURE_1_AND */
#else
#define LANDING_PAD
#endif
    .text
    .globl fiber_switch
    .type fiber_switch, %function
fiber_switch:
    LANDING_PAD
    sub sp, sp, #160
    stp x19, x20, [sp, #0]
    stp x21, x22, [sp, #16]
    stp x23, x24, [sp, #32]
    stp x25, x26, [sp, #48]
    stp x27, x28, [sp, #64]
    stp x29, x30, [sp, #80]
    stp d8, d9, [sp, #96]
    stp d10, d11, [sp, #112]
    stp d12, d13, [sp, #128]
    stp d14, d15, [sp, #144]
    mov x9, sp
    str x9, [x0]
    mov sp, x1
    ldp x19, x20, [sp, #0]
    ldp x21, x22, [sp, #16]
    ldp x23, x24, [sp, #32]
    ldp x25, x26, [sp, #48]
    ldp x27, x28, [sp, #64]
    ldp x29, x30, [sp, #80]
    ldp d8, d9, [sp, #96]
    ldp d10, d11, [sp, #112]
    ldp d12, d13, [sp, #128]
    ldp d14, d15, [sp, #144]
    add sp, sp, #160
    ret
    .size fiber_switch, .-fiber_switch

    .globl fiber_entry
    .type fiber_entry, %function
fiber_entry:
    mov x0, x19
    mov x29, xzr
    bl fiber_begin
    brk #0
    .size fiber_entry, .-fiber_entry
#else
#error "this processor's registers are not known here"
#endif
#if defined(FEATURE_TYPE)
    .section .note.gnu.property, "a"
    .balign 8
    .long 4, 16, 5 /* the sizes of the name and of the property, and NT_GNU_PROPERTY_TYPE_0 */
    .asciz "GNU"
    .long FEATURE_TYPE, 4, 1, 0 /* Bit 0 is IBT or BTI. */
#endif
    .section .note.GNU-stack, "", %progbits
